"""Connects an effect's two-phase record with the outgoing message that it performs."""
from ._content import OF_MESSAGE
from ._database import Database, Row

RECORD_ID = "'effect:' || coalesce(headers #>> '{$idem_send,idempotency_key}', id::text)"

SENDER = f"""
    SELECT message_id, destination, 'unsent ' || id AS content
    FROM idem_outbox JOIN idem_consumer USING (consumer_id)
    WHERE name = %(consumer)s AND {RECORD_ID} = %(id)s LIMIT 1"""

# Only the first can have begun, because it holds back the others.
FIRST_OUTGOING = f"""
    SELECT destination, {RECORD_ID} AS record_id FROM idem_outbox WHERE {OF_MESSAGE}
    ORDER BY stored_at LIMIT 1"""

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
