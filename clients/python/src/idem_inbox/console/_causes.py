"""Failures grouped by cause, and replaying or dismissing a whole cause."""
from flask import Blueprint, abort, flash, redirect, render_template, request, url_for
from werkzeug import Response

from ._database import connect
from ._effects import awaits_answer
from ._lines import waiting_by_cause
from ._problem import Problem
from ._sample import varied

pages = Blueprint("causes", __name__)

PAGE_SIZE = 50
OF_CONSUMER = "(consumer = %(consumer)s) IS NOT FALSE"
# One row more than a page shows whether there is another.
ONE_PAGE = "LIMIT %(page_size)s + 1 OFFSET (%(page)s::bigint - 1) * %(page_size)s"

# A mismatch keeps its error in one value with its body. So here and below, a CASE makes sure that
# the entry is tested first, and the body is not read.
IS_NEVER_TRIED = "entry = 'unsent' AND CASE entry WHEN 'unsent' THEN error IS NULL END"

CAUSES = f"""
    SELECT * FROM idem_causes WHERE {OF_CONSUMER}
    ORDER BY parked > 0 DESC, messages DESC, consumer, entry, cause COLLATE "C" {ONE_PAGE}"""

# What belongs to no cause: mismatches, unfinished attempts, and messages that nothing tries.
SINGLE_ENTRIES = f"""
    SELECT reason, message_id, consumer, entry, since FROM idem_attention
    WHERE entry <> 'letter' AND entry <> 'unsent' AND {OF_CONSUMER}
    UNION ALL
    SELECT reason, message_id, consumer, entry, since FROM idem_attention
    WHERE {IS_NEVER_TRIED} AND {OF_CONSUMER}
    ORDER BY since, consumer, message_id {ONE_PAGE}"""

# idem_settle_cause() records "messages: 240, cause: ..." in place of a message id. So the
# progress also covers replays made in SQL or by a colleague. A later dismissal ends it.
REPLAYS = f"""
    SELECT * FROM (
        SELECT DISTINCT ON (consumer, cause) consumer, part[2] AS cause,
               part[1]::bigint AS messages, action, resolved_at, role
        FROM idem_resolution,
             regexp_match(message_id, '^messages: ([0-9]{{1,18}}), cause: (.*)$') part
        WHERE resolved_at > now() - interval '1 hour' AND action IN ('replay', 'dismiss')
          AND changed AND part IS NOT NULL AND {OF_CONSUMER}
        ORDER BY consumer, cause, resolved_at DESC) latest
    WHERE action = 'replay' ORDER BY resolved_at DESC LIMIT 3"""

# Counts only messages that were stored by the time of the replay.
PROGRESS = """
    SELECT count(*) FILTER (WHERE settled_as = 'processed') AS processed,
           count(*) FILTER (WHERE settled_at IS NULL) AS remaining,
           count(*) FILTER (WHERE settled_at IS NULL AND is_pending) AS pending
    FROM (SELECT consumer_id, settled_at, settled_as,
                 due_at IS NOT NULL OR leased_until IS NOT NULL
          FROM idem_letter
          WHERE cause = %(cause)s AND superseded = 0 AND first_at <= %(resolved_at)s
            AND (settled_at < %(resolved_at)s) IS NOT TRUE
          UNION ALL
          SELECT consumer_id, NULL, NULL, parked IS NULL FROM idem_outbox
          WHERE cause = %(cause)s AND stored_at <= %(resolved_at)s
         ) replayed (consumer_id, settled_at, settled_as, is_pending)
    WHERE consumer_id = (SELECT consumer_id FROM idem_consumer WHERE name = %(consumer)s)"""

ONE_CAUSE = """
    SELECT * FROM idem_causes
    WHERE consumer = %(consumer)s AND entry = %(entry)s AND cause = %(cause)s"""

LISTED_MESSAGES = """
    SELECT message_id, error, state, since FROM idem_attention
    WHERE consumer = %(consumer)s AND entry = %(entry)s
      AND CASE entry WHEN %(entry)s THEN cause = %(cause)s END"""

# idem_attention, which is all that a monitor has, lists these only once they are parked or old.
OUTGOING_MESSAGES = """
    SELECT message_id, error, CASE WHEN parked THEN 'parked' ELSE 'retrying' END AS state,
           stored_at AS since
    FROM idem_outbox JOIN idem_consumer USING (consumer_id)
    WHERE name = %(consumer)s AND coalesce(cause, idem_cause(error)) = %(cause)s"""

OLDEST_FIRST = f" ORDER BY since, message_id {ONE_PAGE}"

# Candidates for a sample. Errors of every state and length get their turn, so that a rare one is
# likely to be among them. The hash spreads each turn over the whole incident.
CANDIDATES = """
    SELECT min(message_id) AS message_id, error, state
    FROM (SELECT message_id, left(error, 1000) COLLATE "C" AS error, state FROM ({messages}) m) cut
    GROUP BY error, state
    ORDER BY row_number() OVER (PARTITION BY state, length(error) ORDER BY hashtext(error)),
             count(*) DESC, error
    LIMIT 2000"""

LETTERS_CAUSES = """
    SELECT cause, messages, parked FROM idem_causes
    WHERE consumer = %(consumer)s AND entry = 'letter' ORDER BY messages DESC, cause COLLATE "C"
    """

# idem_replay() would wait for the handlers that are running.
REPLAY_ALL = """
    SELECT idem_replay(%(consumer)s, ARRAY(
        SELECT message_id::text FROM idem_attention
        WHERE consumer = %(consumer)s AND entry = 'letter'
        EXCEPT
        SELECT message_id FROM idem_letter JOIN idem_consumer USING (consumer_id)
        WHERE name = %(consumer)s AND leased_until > now())) AS replayed"""

SETTLE_CAUSE = """
    SELECT idem_settle_cause(%(consumer)s, %(entry)s, %(cause)s, %(action)s,
                             %(until)s) AS settled"""


def paging() -> dict[str, int]:
    return {"page": max(request.args.get("page", 1, type=int), 1), "page_size": PAGE_SIZE}


def _cause_key() -> dict[str, str]:
    return {name: request.args[name] for name in ("consumer", "entry", "cause")}


@pages.get("/causes")
def show_all() -> str:
    database = connect()
    chosen = {"consumer": request.args.get("consumer"), **paging()}
    replays = database.rows(REPLAYS, **chosen) if database.reads_contents else []
    database.prefer_hashing()
    singles = database.rows(SINGLE_ENTRIES, **chosen)
    return render_template(
        "causes.html", causes=database.rows(CAUSES, **chosen), singles=singles,
        unknown=[entry for entry in singles[:PAGE_SIZE] if awaits_answer(database, entry)],
        drains=[(replay, database.row(PROGRESS, **vars(replay))) for replay in replays],
        waiting=waiting_by_cause(database, request.args.get("consumer")), **chosen)


@pages.get("/cause")
def show() -> str:
    """With an action in the URL, the page also asks for confirmation."""
    database = connect()
    key = _cause_key()
    cause = database.row(ONE_CAUSE, **key)
    if cause is None:
        raise Problem(404, "No open message has this cause",
                      "They have all been settled, or now fail for another reason.")
    from_outbox = cause.entry == "unsent" and database.reads_contents
    query = OUTGOING_MESSAGES if from_outbox else LISTED_MESSAGES
    messages = database.rows(query + OLDEST_FIRST, **key, **paging())
    action = request.args.get("action")
    candidates = database.rows(CANDIDATES.format(messages=query), **key) if action else []
    return render_template("cause.html", cause=cause, key=key, messages=messages, action=action,
                           sample=varied(candidates),
                           waiting=waiting_by_cause(database, cause.consumer), **paging())


@pages.post("/cause")
def settle() -> Response:
    action = request.args["action"]
    confirmed = request.form.get("messages", type=int) or abort(400)
    database = connect()
    settled = database.row(SETTLE_CAUSE, **_cause_key(), action=action,
                           until=request.form["until"]).settled
    # "until" leaves out newer messages, but older ones may have come to fail this way too.
    if settled > confirmed:
        raise Problem(409, "This cause has grown",
                      f"You confirmed {confirmed:,}, but it now covers {settled:,} messages. "
                      "Nothing was changed; look at them again before you decide.")
    database.commit()

    skipped = "are settled already, are being retried right now"
    skipped += ", or cannot be retried." if action == "replay" else ", or have another cause now."
    if settled == 0:
        raise Problem(409, "Nothing was changed", f"These messages {skipped}")
    done = "Replayed" if action == "replay" else "Dismissed"
    if settled < confirmed:
        flash(f"{done} {settled:,} of {confirmed:,} messages. The others {skipped}")
    else:
        flash(f"{done} {settled:,} message{'' if settled == 1 else 's'}.")
    return redirect(url_for(".show_all", watch=1 if action == "replay" else None), 303)


@pages.get("/replay")
def confirm_replay_all() -> str:
    database = connect()
    database.prefer_hashing()
    consumer = request.args["consumer"]
    return render_template("replay_all.html", consumer=consumer, page_size=PAGE_SIZE,
                           causes=database.rows(LETTERS_CAUSES, consumer=consumer))


@pages.post("/replay")
def replay_all() -> Response:
    database = connect()
    replayed = database.row(REPLAY_ALL, consumer=request.args["consumer"]).replayed
    database.commit()
    if replayed == 0:
        raise Problem(409, "Nothing was changed", "These messages are settled already, "
                      "are being retried right now, or cannot be retried.")
    flash(f"Replayed {replayed:,} message{'' if replayed == 1 else 's'}.")
    return redirect(url_for(".show_all", watch=1), 303)
