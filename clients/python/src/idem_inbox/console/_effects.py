"""Connects an effect's two-phase record with the outgoing message that it performs."""
from dataclasses import dataclass
from datetime import UTC
from urllib.parse import parse_qsl

from flask import Blueprint, abort, flash, redirect, render_template, request, url_for
from werkzeug import Response

from ._content import OF_MESSAGE
from ._database import SETTLE, Database, Row, connect
from ._problem import Problem
from ._resubmission import FORM_FIELD
from ._states import states
from ._unknown import MAY_REPEAT, RECORD_ID, UnknownEffect, failed_messages, find, in_lock_order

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
      AND state NOT IN ('completed', 'abandoned', 'stored')"""

IS_LEASED = """
    SELECT lease_until FROM idem_inbox
    WHERE consumer = %(consumer)s AND message_id = %(id)s AND state = 'in_progress'
      AND 'attempt ' || attempt = %(entry)s"""

# Unlike idem_attention, this has those whose repetition is running.
REPETITIONS = f"""
    SELECT id::text, due_at FROM idem_outbox
    WHERE {OF_MESSAGE} AND parked IS NULL AND held IS NULL AND isfinite(due_at)
      AND strpos(error, {RECORD_ID} || '{MAY_REPEAT}') > 0"""


def sender_of(database: Database, record: dict[str, str]) -> Row:
    """None unless this is an effect's record, and its outgoing message is still stored."""
    return database.row(SENDER, **record) if record["id"].startswith("effect:") else None


def unfinished_of(database: Database, message: dict[str, str]) -> Row:
    """The effect of this message that has begun and not ended, or None."""
    first = database.row(FIRST_OUTGOING, **message)
    if first and database.row(IS_UNFINISHED, consumer=message["consumer"], id=first.record_id):
        return first
    return None


def is_repeated(database: Database, unknown: list[UnknownEffect], message: dict[str, str]) -> bool:
    """Whether a runner is going to repeat an effect of this message, which needs no operator."""
    undecided = {row.id for row in failed_messages(unknown)}
    return any(row.id not in undecided
               and not states().is_stuck(message["consumer"], "unsent", row.due_at)
               for row in database.rows(REPETITIONS, **message))


def refuse_early_denial(database: Database, attempt: dict[str, str], action: str) -> None:
    """Nobody can say that a side effect did not happen while its process may still cause it."""
    if action in ("redo", "abandon") and (leased := database.row(IS_LEASED, **attempt)):
        raise Problem(409, "This attempt may still be running",
                      f"{attempt['id']} may still happen until its lease ends at "
                      f"{leased.lease_until.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC. "
                      "Nothing was changed; ask the provider again after that.")


@dataclass
class Answer:
    attempt: dict[str, str]
    action: str
    obstacle: str | None = None  # why it was not recorded


def submitted_answers() -> list[Answer]:
    """Each field's name is an attempt, as a query string. The error page calls this too."""
    return [Answer(dict(parse_qsl(name)), action) for name, action in sorted(request.form.items())
            if name not in ("csrf", FORM_FIELD)]


@pages.post("/effects")
def settle() -> Response | str:
    """Records each answer that still applies, and shows the others."""
    answers = submitted_answers()
    if not answers:
        raise Problem(400, "Nothing was chosen", "Say of at least one effect whether it happened.")
    if any(each.attempt.keys() != {"consumer", "id", "entry"} or each.action not in ("done", "redo")
           for each in answers):
        abort(400)
    database = connect()
    places = {(effect.consumer, effect.id): place
              for place, effect in enumerate(in_lock_order(find(database, None)))}
    answers.sort(key=lambda each: places.get((each.attempt["consumer"], each.attempt["id"]), -1))
    for answer in answers:
        if answer.action == "redo" and database.row(IS_LEASED, **answer.attempt):
            answer.obstacle = "Its lease has not ended, so it may still happen."
        elif not database.row(SETTLE, **answer.attempt, action=answer.action).changed:
            answer.obstacle = "It was settled or tried again meanwhile."
    database.commit()
    if skipped := [answer for answer in answers if answer.obstacle]:
        return render_template("skipped_answers.html", answers=answers, skipped=skipped)
    flash(f"Recorded {len(answers)} outcome{'' if len(answers) == 1 else 's'}.")
    return redirect(url_for("causes.show_all"), 303)
