"""Failures grouped by cause, and replaying or dismissing a whole cause."""
from collections import defaultdict
from uuid import UUID

from flask import Blueprint, abort, flash, redirect, render_template, request, url_for
from werkzeug import Response

from . import _entries, _replays, _unknown
from ._database import Database, Row, connect
from ._entries import OF_CONSUMER
from ._lines import waiting_by_cause
from ._paging import ONE_PAGE, PAGE_SIZE, paging
from ._problem import Problem
from ._sample import varied
from ._states import states
from ._unknown import UnknownEffect

pages = Blueprint("causes", __name__)

CAUSES = f"""
    SELECT * FROM idem_causes WHERE {OF_CONSUMER}
    ORDER BY parked > 0 DESC, messages DESC, consumer, entry, cause COLLATE "C" {ONE_PAGE}"""

# The letters of two-phase attempts and stream positions.
NEVER_RETRIED = """
    SELECT name AS consumer, coalesce(cause, idem_cause(reason)) AS cause, count(*) AS messages
    FROM idem_letter JOIN idem_consumer USING (consumer_id)
    WHERE kind <> 'message' AND settled_at IS NULL AND superseded = 0 GROUP BY 1, 2"""

# For a monitor, the cause is NULL. An operator's link then leads to all of the entry's failures.
ONE_CAUSE = """
    SELECT * FROM idem_causes
    WHERE consumer = %(consumer)s AND entry = %(entry)s AND (cause = %(cause)s OR cause IS NULL)
    ORDER BY cause"""

# As in IS_NEVER_TRIED, the CASE keeps the bodies of mismatches from being read.
LISTED_MESSAGES = """
    SELECT message_id, error, state, since, due_at, %(cause)s::text AS cause FROM idem_attention
    WHERE consumer = %(consumer)s AND entry = %(entry)s
      AND CASE entry WHEN %(entry)s THEN cause IS NOT DISTINCT FROM %(cause)s END"""

# idem_attention, which is all that a monitor has, lists these only once they are parked or old.
OUTGOING_MESSAGES = """
    SELECT message_id, error, CASE WHEN parked THEN 'parked' ELSE 'retrying' END AS state,
           stored_at AS since, %(cause)s::text AS cause,
           CASE WHEN held IS NULL THEN nullif(due_at, 'infinity') END AS due_at
    FROM idem_outbox JOIN idem_consumer USING (consumer_id)
    WHERE name = %(consumer)s AND coalesce(cause, idem_cause(error)) = %(cause)s"""

NOT_LEFT_OUT = " AND id <> ALL (%(left_out)s::uuid[])"
OLDEST_FIRST = f" ORDER BY since, message_id {ONE_PAGE}"

# Candidates for a sample. Errors of every state and length get their turn, so that a rare one is
# likely to be among them. The hash spreads each turn over the whole incident.
CANDIDATES = """
    SELECT min(message_id) AS message_id, error, state, %(cause)s::text AS cause,
           (array_agg(due_at ORDER BY message_id))[1] AS due_at
    FROM (SELECT message_id, left(error, 1000) COLLATE "C" AS error, state, due_at
          FROM ({messages}) m) cut
    GROUP BY error, state
    ORDER BY row_number() OVER (PARTITION BY state, length(error) ORDER BY hashtext(error)),
             count(*) DESC, error
    LIMIT 2000"""

LETTERS_CAUSES = """
    SELECT cause, messages, parked, last_at FROM idem_causes
    WHERE consumer = %(consumer)s AND entry = 'letter' ORDER BY messages DESC, cause COLLATE "C"
    """

# idem_replay() would wait for the handlers that are running. It would also replay what an earlier
# delivery of a message has sent, so such a letter is replayed by itself.
REPLAY_ALL = """
    WITH listed AS (
        SELECT message_id::text AS id FROM idem_attention
        WHERE consumer = %(consumer)s AND entry = 'letter' AND since <= %(until)s
    ), replayable AS (
        SELECT id FROM listed
        EXCEPT
        SELECT message_id FROM idem_letter JOIN idem_consumer USING (consumer_id)
        WHERE name = %(consumer)s AND superseded = 0 AND (leased_until > now() OR kind <> 'message')
    ), senders AS (
        SELECT id FROM replayable
        INTERSECT
        SELECT message_id FROM idem_outbox JOIN idem_consumer USING (consumer_id)
        WHERE name = %(consumer)s
    )
    SELECT (SELECT count(*) FROM listed) AS listed,
           idem_replay(%(consumer)s, ARRAY(TABLE replayable EXCEPT TABLE senders)) +
           (SELECT count(*) FILTER (WHERE idem_settle(id, %(consumer)s, 'letter', 'replay'))
            FROM senders) AS replayed"""

SETTLE_CAUSE = """
    SELECT idem_settle_cause(%(consumer)s, %(entry)s, %(cause)s, %(action)s,
                             %(until)s) AS settled"""

OUTGOING_OF_CAUSE = f"""
    SELECT id, {_unknown.RECORD_ID} AS record_id
    FROM idem_outbox JOIN idem_consumer USING (consumer_id)
    WHERE name = %(consumer)s AND coalesce(cause, idem_cause(error)) = %(cause)s
      AND stored_at <= %(until)s"""

STILL_STORED = "SELECT count(*) FROM idem_outbox WHERE id = ANY (%(ids)s::uuid[])"


def _cause_key() -> dict[str, str]:
    return {name: request.args[name] for name in ("consumer", "entry", "cause")}


def _count_replayable(database: Database, causes: list[Row], effects: list[UnknownEffect]) -> None:
    """Divides each cause by state, and adds how many of its messages are "replayable"."""
    unknown = defaultdict(list)
    for row in _unknown.failed_messages(effects):
        unknown[row.consumer, "unsent", row.cause].append(row)
    never_retried = {(row.consumer, "letter", row.cause): row.messages
                     for row in (database.rows(NEVER_RETRIED) if database.reads_contents else [])}
    for cause in causes:
        key = (cause.consumer, cause.entry, cause.cause)
        states().divide(cause, unknown[key])
        cause.replayable = cause.messages - cause.unknown - never_retried.get(key, 0)


def _to_delete(database: Database, cause: dict[str, str], action: str | None,
               until: object) -> list[Row]:
    """The outgoing messages that the action is asked to delete."""
    if (cause["entry"], action) != ("unsent", "dismiss"):
        return []
    return database.rows(OUTGOING_OF_CAUSE, **cause, until=until)


def _unfinished(database: Database, consumer: str, messages: list[Row]) -> list[UUID]:
    """Those that are effects with an unfinished attempt, which a dismissal leaves out."""
    if not messages:  # as for a monitor, who may not read the records
        return []
    records = {row.id for row in _unknown.unfinished(
        database, [(consumer, message.record_id) for message in messages])}
    return [message.id for message in messages if message.record_id in records]


@pages.get("/causes")
def show_all() -> str:
    database = connect()
    consumer = request.args.get("consumer")
    replays = _replays.recent(database, consumer)
    database.prefer_hashing()
    causes = database.rows(CAUSES, consumer=consumer, **paging())
    effects = _unknown.find(database, consumer)
    _count_replayable(database, causes, effects)
    others = _unknown.other_entries(effects)
    return render_template(
        "causes.html", consumer=consumer, causes=causes,
        unknown=_unknown.one_page(database, effects),
        attempts=_entries.one_page(database, _entries.IS_OTHER_ATTEMPT, consumer, **others),
        untried=_entries.one_page(database, _entries.IS_NEVER_TRIED, consumer, **others),
        mismatches=_entries.one_page(database, _entries.IS_MISMATCH, consumer),
        mismatch_counts=database.rows(_entries.MISMATCH_COUNTS, consumer=consumer),
        replays=replays, waiting=waiting_by_cause(database, consumer), **paging())


@pages.get("/cause")
def show() -> str:
    """With an action in the URL, the page also asks for confirmation."""
    database = connect()
    cause = database.row(ONE_CAUSE, consumer=request.args["consumer"], entry=request.args["entry"],
                         cause=request.args.get("cause"))
    if cause is None:
        raise Problem(404, "No open message has this cause",
                      "They have all been settled, or now fail for another reason.")
    key = {"consumer": cause.consumer, "entry": cause.entry, "cause": cause.cause}
    effects = _unknown.find(database, cause.consumer) if cause.entry == "unsent" else []
    _count_replayable(database, [cause], effects)
    unknown = _unknown.one_page(database, [
        effect for effect in effects if not database.reads_contents
        or any(row.cause == cause.cause for row in _unknown.failed_messages([effect]))])
    from_outbox = cause.entry == "unsent" and database.reads_contents
    query = OUTGOING_MESSAGES if from_outbox else LISTED_MESSAGES
    messages = database.rows(query + OLDEST_FIRST, **key, **paging())
    action = request.args.get("action")
    asks = (action in ("replay", "dismiss") and cause.cause is not None
            and database.may_call("idem_settle_cause", cause.consumer))
    to_delete = _to_delete(database, key, action, cause.last_at) if asks else []
    left_out = _unfinished(database, cause.consumer, to_delete)
    sampled = CANDIDATES.format(messages=query + NOT_LEFT_OUT if left_out else query)
    candidates = database.rows(sampled, **key, left_out=left_out) if asks else []
    return render_template("cause.html", cause=cause, key=key, messages=messages, action=action,
                           asks=asks, sample=varied(candidates), unknown=unknown,
                           left_out=len(left_out),
                           waiting=waiting_by_cause(database, cause.consumer), **paging())


def _report(action: str, settled: int, confirmed: int) -> None:
    skipped = "are settled already, are being retried right now"
    skipped += ", or cannot be retried." if action == "replay" else ", or have another cause now."
    if settled == 0:
        raise Problem(409, "Nothing was changed", f"These messages {skipped}")
    done = "Replayed" if action == "replay" else "Dismissed"
    if settled < confirmed:
        flash(f"{done} {settled:,} of {confirmed:,} messages. The others {skipped}")
    else:
        flash(f"{done} {settled:,} message{'' if settled == 1 else 's'}.")


@pages.post("/cause")
def settle() -> Response:
    action = request.args["action"]
    confirmed = request.form.get("messages", type=int) or abort(400)
    database, cause, until = connect(), _cause_key(), request.form["until"]
    to_delete = _to_delete(database, cause, action, until)
    settled = database.row(SETTLE_CAUSE, **cause, action=action, until=until).settled
    left_out = _unfinished(database, cause["consumer"], to_delete)
    # An inbox of version 3.0 deletes them too.
    if left_out and database.row(STILL_STORED, ids=left_out).count < len(left_out):
        raise Problem(409, "This would delete effects whose attempt is unfinished",
                      "Nothing was changed. Settle those effects first, or update the inbox.")
    # "until" leaves out newer messages, but older ones may have come to fail this way too.
    if settled > confirmed:
        raise Problem(409, "This cause has grown",
                      f"You confirmed {confirmed:,}, but it now covers {settled:,} messages. "
                      "Nothing was changed; look at them again before you decide.")
    if action == "replay" and settled:
        _replays.follow(database, **cause, until=until)
    database.commit()
    if left_out:
        flash(f"Left out {len(left_out):,} effect{'' if len(left_out) == 1 else 's'} "
              "whose attempt is unfinished.", "warning")
    _report(action, settled, confirmed)
    return redirect(url_for(".show_all", watch=1 if action == "replay" else None), 303)


@pages.get("/replay")
def confirm_replay_all() -> str:
    database = connect()
    database.prefer_hashing()
    consumer = request.args["consumer"]
    causes = database.rows(LETTERS_CAUSES, consumer=consumer)
    if not causes:
        raise Problem(404, "This consumer has no failed message", "They have all been settled.")
    return render_template("replay_all.html", consumer=consumer, page_size=PAGE_SIZE, causes=causes)


@pages.post("/replay")
def replay_all() -> Response:
    confirmed = request.form.get("messages", type=int) or abort(400)
    database = connect()
    result = database.row(REPLAY_ALL, consumer=request.args["consumer"],
                          until=request.form["until"])
    # "until" leaves out newer messages, but older ones may have failed or been restored since.
    if result.listed > confirmed:
        raise Problem(409, "There are more failed messages now",
                      f"You confirmed {confirmed:,}, but there are {result.listed:,}. "
                      "Nothing was changed; look at them again before you decide.")
    if result.replayed:
        _replays.follow(database, request.args["consumer"], "letter", None, request.form["until"])
    database.commit()
    _report("replay", result.replayed, confirmed)
    return redirect(url_for(".show_all", watch=1), 303)
