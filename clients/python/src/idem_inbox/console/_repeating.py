"""Finds the effects that a runner is going to repeat, which need no operator."""
from datetime import timedelta

from ._content import OF_MESSAGE
from ._database import Database
from ._unknown import MAY_REPEAT, RECORD_ID, UnknownEffect, failed_messages

# After so long, idem_health() and the background worker also conclude that no runner tries it.
OVERDUE_AFTER = timedelta(minutes=10)

# Unlike idem_attention, this has those whose repetition is running.
OUTGOING = f"""
    SELECT count(*) FROM idem_outbox
    WHERE parked IS NULL AND held IS NULL AND due_at >= %(overdue)s
      AND strpos(error, {RECORD_ID} || '{MAY_REPEAT}') > 0
      AND (id IN (SELECT unnest(%(unknown)s::uuid[]))) IS NOT TRUE"""

# The entry "unsent" of a message has the error of its effect, which names the attempt's record.
NAMED_IN_ERROR = """
    SELECT count(*) FROM idem_attention
    WHERE attempt IS NOT NULL AND state = 'retrying' AND due_at >= %(overdue)s
      AND consumer = %(consumer)s AND strpos(%(error)s, message_id::text) > 0"""


def count_outgoing(database: Database, unknown: list[UnknownEffect],
                   message: dict[str, str] | None = None) -> int:
    """Counts their outgoing messages, or those of one incoming message. Only an operator can."""
    return int(database.row(
        f"{OUTGOING} AND {OF_MESSAGE}" if message else OUTGOING, **message or {},
        overdue=database.now - OVERDUE_AFTER,
        unknown=[row.id for row in failed_messages(unknown)]).count)


def is_named_in(database: Database, consumer: str, error: str | None) -> bool:
    """Whether an outgoing message's error belongs to such an effect."""
    return MAY_REPEAT in (error or "") and bool(database.row(
        NAMED_IN_ERROR, overdue=database.now - OVERDUE_AFTER, consumer=consumer, error=error).count)
