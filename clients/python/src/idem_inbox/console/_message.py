"""One message: finding it, what happened to it, and settling one of its entries."""
from flask import Blueprint, Response, abort, flash, redirect, render_template, request, url_for
from werkzeug import Response as Redirect

from . import _bulk_decisions, _content, _effects, _keys, _lines, _unknown, _unsent
from ._database import SETTLE, Database, Row, connect
from ._problem import Problem

pages = Blueprint("message", __name__)

DONE = {"replay": "Replayed.", "dismiss": "Dismissed.",
        "restore": "Restored. It stays parked until you replay it.",
        "adopt": "Adopted and replayed. The first content is kept as the original.",
        "discard": "Discarded. None of its outgoing messages will be published.",
        "skip": "Skipped. The messages behind it can leave.",
        "done": "Recorded as done.",
        "redo": "Recorded that it did not happen.",
        "complete": "Completed.", "abandon": "Abandoned. Its next delivery starts a new attempt."}

LARGEST_PREVIEW = 2000

LISTED_BY = "SELECT consumer FROM idem_attention WHERE message_id = %(id)s"
LINED_UP_BY = "SELECT consumer FROM idem_keyed_letters WHERE message_id = %(id)s"
STORED_BY = """
    SELECT consumer FROM idem_inbox WHERE message_id = %(id)s
    UNION
    SELECT name FROM idem_consumer c
    WHERE EXISTS (SELECT FROM idem_letter WHERE (consumer_id, message_id) = (c.consumer_id, %(id)s))
       OR consumer_id IN (SELECT consumer_id FROM idem_outbox WHERE message_id = %(id)s
                          UNION ALL
                          SELECT consumer_id FROM idem_quarantine WHERE message_id = %(id)s)"""

# Only mismatches can be many, so they come last.
ENTRIES = """
    SELECT message_id, entry, reason, state, error, since, failures, due_at, deliveries, attempt,
           role, application_name, client_addr, resolve, effect_error,
           CASE entry WHEN 'unsent' THEN cause END AS cause
    FROM idem_attention WHERE consumer = %(consumer)s AND message_id = %(id)s
    ORDER BY reason = 'mismatch', entry LIMIT 50"""

RECORD = f"""
    SELECT state, completed_at, attempt, lease_until, {_unknown.CARRIED_START} AS carried_start
    FROM idem_inbox
    WHERE consumer = %(consumer)s AND message_id = %(id)s"""

LETTER = f"""
    SELECT kind, received, reason, failures, due_at, settled_at, settled_as,
           num_nonnulls(body, payload) > 0 AS has_body
    FROM idem_letter WHERE {_content.OF_MESSAGE} AND superseded = 0"""

OUTGOING = f"""
    SELECT count(*) AS messages, count(error) AS failed, max(failures) AS failures,
           min(due_at) FILTER (WHERE isfinite(due_at) AND held IS NULL) AS due_at,
           (array_agg(error ORDER BY stored_at) FILTER (WHERE error IS NOT NULL))[1] AS error
    FROM idem_outbox WHERE {_content.OF_MESSAGE} HAVING count(*) > 0"""

# The record of a letter is completed too, but that only keeps copies out.
#
# An undo is recorded as "messages: 1", without the id. If this message's own dismissal has ended
# without a restore, one of the undos before its next decision has ended it.
HISTORY = f"""
    WITH letter AS (
        SELECT first_at, last_at, received, settled_at, settled_as FROM idem_letter
        WHERE {_content.OF_MESSAGE} AND superseded = 0
    ), record AS (
        SELECT coalesce({_unknown.CARRIED_START}, received_at) AS received_at, completed_at, attempt
        FROM idem_inbox
        WHERE consumer = %(consumer)s AND message_id = %(id)s AND state <> 'abandoned'
          AND NOT EXISTS (SELECT FROM letter WHERE settled_as IS DISTINCT FROM 'forgotten')
    ), decision AS (
        SELECT resolved_at, action, role::text, entry FROM idem_resolution
        WHERE consumer = %(consumer)s AND message_id = %(id)s AND changed
    ), dismissal AS (
        SELECT resolved_at AS began_at,
               least(next_at, CASE WHEN settled_at > resolved_at THEN settled_at END,
                     now()) AS ended_by
        FROM letter, (SELECT resolved_at, action, lead(resolved_at) OVER w AS next_at,
                             lead(action) OVER w AS next_action
                      FROM decision WHERE entry = 'letter' WINDOW w AS (ORDER BY resolved_at)) d
        WHERE action = 'dismiss' AND first_at < resolved_at
          AND next_action IS DISTINCT FROM 'restore'
          AND (settled_at <= resolved_at) IS NOT TRUE
    ), undo AS (
        SELECT min(resolved_at) AS earliest, max(resolved_at) AS latest,
               CASE count(DISTINCT role) WHEN 1 THEN min(role::text) END AS role
        FROM dismissal JOIN idem_resolution ON resolved_at BETWEEN began_at AND ended_by
        WHERE consumer = %(consumer)s AND message_id = 'messages: 1' AND action = 'restore'
        GROUP BY began_at
    )
    SELECT *, NULL AS latest FROM (
        SELECT first_at, CASE WHEN received THEN 'stored' ELSE 'failed' END, NULL FROM letter
        UNION ALL
        SELECT last_at, 'tried', NULL FROM letter WHERE last_at > first_at
        UNION ALL
        SELECT settled_at, coalesce(settled_as, 'settled'), NULL FROM letter
        WHERE NOT EXISTS (SELECT FROM decision
                          WHERE action IN ('dismiss', 'forget') AND resolved_at >= settled_at)
        UNION ALL
        SELECT received_at, 'begun', NULL FROM record WHERE attempt IS NOT NULL
        UNION ALL
        SELECT completed_at, 'processed', NULL FROM record
        UNION ALL
        SELECT first_at, CASE fingerprint WHEN '' THEN 'failed' ELSE 'mismatch' END, NULL
        FROM idem_quarantine WHERE {_content.OF_MESSAGE}
        UNION ALL
        SELECT resolved_at, action, role FROM decision
    ) events (moment, event, role)
    WHERE moment IS NOT NULL
    UNION ALL
    SELECT earliest, 'undo', role, latest FROM undo
    ORDER BY moment DESC LIMIT 50"""


def message_key() -> dict[str, str]:
    """Forms carry these in their URL, because a browser changes line breaks in a field."""
    return {"consumer": request.args["consumer"], "id": request.args["id"]}


def message_url(watch: bool = False) -> str:
    return url_for("message.show", consumer=request.args["consumer"], id=request.args["id"],
                   watch=1 if watch else None)


def _consumers_of(database: Database, message_id: str) -> list[str]:
    rows = database.rows(STORED_BY if database.reads_contents else LISTED_BY, id=message_id)
    if not database.reads_contents:
        rows += database.rows(LINED_UP_BY, id=message_id)
    return sorted({row.consumer for row in rows})


def _corrections(database: Database, key: dict[str, str], letter: Row,
                 entries: list[Row]) -> dict[str, _content.Content]:
    """The contents of the mismatches that the letter can adopt, by their entries."""
    if not (letter and letter.kind == "message" and not letter.settled_at):
        return {}
    contents = [_content.load(database, key, each.entry, LARGEST_PREVIEW)
                for each in entries if each.reason == "mismatch"]
    return {each.name: each for each in contents if each and each.body is not None}


@pages.get("/find")
def find() -> Redirect | tuple[str, int]:
    database = connect()
    typed = request.args["id"]
    # Spaces around a pasted id or key are usually an accident, but it may have them.
    for wanted in dict.fromkeys([typed, typed.strip()]):
        consumers, queues = _consumers_of(database, wanted), _keys.find(database, wanted)
        if consumers or queues:
            break
    else:
        # An effect's idempotency key is shown without its record's prefix.
        if consumers := _consumers_of(database, _unknown.RECORD_PREFIX + wanted):
            wanted = _unknown.RECORD_PREFIX + wanted
    if len(consumers) == 1 and not queues:
        return redirect(url_for(".show", consumer=consumers[0], id=wanted))
    page = render_template("find.html", id=wanted, consumers=consumers, queues=queues)
    return page, 200 if consumers or queues else 404


@pages.get("/message")
def show() -> str:
    database = connect()
    key = message_key()
    entries = database.rows(ENTRIES, **key)
    line = _lines.line_of(database, key)
    if not database.reads_contents:
        return render_template("message.html", key=key, entries=entries, line=line)

    chosen = request.args.get("content")
    contents = _content.list_some(database, key, chosen)
    if chosen not in [each.name for each in contents]:
        chosen = contents[0].name if contents else None
    effect = _effects.unfinished_of(database, key)
    unknown = _unknown.find(database, key["consumer"]) if effect else []
    letter = database.row(LETTER, **key)
    history = database.rows(HISTORY, **key)
    moments = {step.moment for step in history}
    return render_template(
        "message.html", key=key, entries=entries, record=database.row(RECORD, **key),
        letter=letter, outgoing=database.row(OUTGOING, **key),
        corrections=_corrections(database, key, letter, entries),
        history=history, contents=contents, line=line,
        order_key=_lines.stored_key(database, key), queues=_keys.sent_with(database, key),
        sender=_effects.sender_of(database, key), effect=effect,
        is_repeated=effect and _effects.is_repeated(database, unknown, key),
        unknown=sum(row.message_id == key["id"] for row in _unknown.failed_messages(unknown)),
        bulk_decisions=[each for each in _bulk_decisions.concerning(database, key)
                        if each.resolved_at not in moments],
        content=chosen and _content.load(database, key, chosen, _content.LARGEST_SHOWN))


@pages.get("/message/body")
def download() -> Response:
    content = _content.load(connect(), message_key(), request.args["content"])
    if content is None or content.body is None:
        raise Problem(404, "This body is no longer stored", "It has been sent, or has expired.")
    return Response(content.body, mimetype="application/octet-stream",
                    headers={"Content-Disposition": 'attachment; filename="body.bin"'})


@pages.get("/message/settle")
def confirm() -> str:
    """Asks first, for a decision that cannot be undone."""
    database, key = connect(), message_key()
    entry, action = request.args["entry"], request.args["action"]
    _effects.refuse_early_denial(database, {**key, "entry": entry}, action)
    skipped = _unsent.shown_failure(database, key) if action == "skip" else None
    if action == "skip" and skipped is None:
        raise _already_settled()
    is_discard = action == "discard" and database.reads_contents
    return render_template(
        "confirm.html", key=key, entry=entry, action=action, skipped=skipped,
        lacks_message=(action == "redo" and database.reads_contents
                       and not _effects.sender_of(database, key)),
        line=_lines.line_of(database, key) if entry == "letter" else None,
        outgoing=database.row(OUTGOING, **key) if is_discard else None,
        effect=_effects.unfinished_of(database, key) if is_discard else None)


@pages.post("/message/settle")
def settle() -> Redirect:
    action = request.args["action"]
    done = DONE.get(action) or abort(400)
    database = connect()
    # An outdated form must not skip a message that has failed since.
    if action == "skip" and not _unsent.is_stored(database, request.form["outgoing"]):
        raise _already_settled()
    entry = {**message_key(), "entry": request.args["entry"]}
    _effects.refuse_early_denial(database, entry, action)
    result = database.row(SETTLE, **entry, action=action)
    if action == "skip" and _unsent.is_stored(database, request.form["outgoing"]):
        raise _already_settled()
    database.commit()
    if not result.changed:
        raise _already_settled()
    flash(done)
    return redirect(message_url(watch=action in ("replay", "adopt")), 303)


def _already_settled() -> Problem:
    return Problem(409, "This entry is already settled",
                   "A retry or another operator got there first, so nothing was changed.")
