"""Connects an effect's two-phase record with the outgoing message that it performs."""
from urllib.parse import parse_qsl

from flask import Blueprint, abort, flash, redirect, request, url_for
from werkzeug import Response

from ._content import OF_MESSAGE
from ._database import SETTLE, Database, Row, connect
from ._problem import Problem
from ._unknown import RECORD_ID, UnknownEffect, failed_messages, find, in_lock_order

pages = Blueprint("effects", __name__)

SENDER = f"""
    SELECT message_id, destination, 'unsent ' || id AS content
    FROM idem_outbox JOIN idem_consumer USING (consumer_id)
    WHERE name = %(consumer)s AND {RECORD_ID} = %(id)s LIMIT 1"""

# The first holds back the others, unless they have different ordering keys.
FIRST_OUTGOING = f"""
    SELECT destination, {RECORD_ID} AS record_id FROM idem_outbox WHERE {OF_MESSAGE}
    ORDER BY {RECORD_ID} IN (SELECT message_id::text FROM idem_attention
                             WHERE consumer = %(consumer)s AND attempt IS NOT NULL) DESC, stored_at
    LIMIT 1"""

IS_UNFINISHED = """
    SELECT state FROM idem_inbox
    WHERE consumer = %(consumer)s AND message_id = %(id)s
      AND state NOT IN ('completed', 'abandoned')"""


def sender_of(database: Database, record: dict[str, str]) -> Row:
    """None unless this is an effect's record, and its outgoing message is still stored."""
    return database.row(SENDER, **record) if record["id"].startswith("effect:") else None


def unfinished_of(database: Database, message: dict[str, str]) -> Row:
    """The effect of this message that has begun and not ended, or None."""
    first = database.row(FIRST_OUTGOING, **message)
    if first and database.row(IS_UNFINISHED, consumer=message["consumer"], id=first.record_id):
        return first
    return None


def awaiting_answer(database: Database, effects: list[UnknownEffect]) -> list[Row]:
    """Their failed outgoing messages, which done and redo settle."""
    return failed_messages(effects) if database.has_ordering_keys else []


@pages.post("/effects")
def settle() -> Response:
    """Records several outcomes, or none. Each field's name is an attempt, as a query string."""
    answers = [(dict(parse_qsl(name)), action)
               for name, action in sorted(request.form.items()) if name != "csrf"]
    if not answers:
        raise Problem(400, "Nothing was chosen", "Say of at least one effect whether it happened.")
    for attempt, action in answers:
        if attempt.keys() != {"consumer", "id", "entry"} or action not in ("done", "redo"):
            abort(400)
    database = connect()
    places = {(effect.consumer, effect.id): place
              for place, effect in enumerate(in_lock_order(find(database, None)))}
    answers.sort(key=lambda answer: places.get((answer[0]["consumer"], answer[0]["id"]), -1))
    for attempt, action in answers:
        if not database.row(SETTLE, **attempt, action=action).changed:
            raise Problem(409, "An attempt has ended meanwhile",
                          f"{attempt['id']} was settled or taken over, so nothing was changed.")
    database.commit()
    flash(f"Recorded {len(answers)} outcome{'' if len(answers) == 1 else 's'}.")
    return redirect(url_for("causes.show_all"), 303)
