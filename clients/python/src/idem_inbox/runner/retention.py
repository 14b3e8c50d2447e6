"""Finds out whether the inbox would still recognize a message that it has processed."""
from datetime import UTC, datetime

from ..database.consumer import Consumer
from ..database.transactions import Transactions
from ..messages.envelope import Envelope
from ..messages.errors import classify
from ..messages.types import key_of

PRIVILEGES = """
    SELECT has_function_privilege(to_regproc(prefix || 'idem_status'), 'EXECUTE'),
           has_function_privilege(to_regproc(prefix || 'idem_get_retention'), 'EXECUTE')
    FROM concat(quote_ident(%s::text) || '.') prefix"""
# For an inbox older than 1.6.
ASSUMED = "coalesce(nullif(current_setting('idem_inbox.retention', true), '')::interval, '14 days')"


async def may_have_forgotten(transactions: Transactions, consumer: Consumer,
                             envelope: Envelope) -> bool:
    [[has_status, has_retention]] = await transactions.statement(PRIVILEGES, consumer.schema)
    if has_status and await _has_record(transactions, consumer, envelope):
        return False
    timestamp = envelope.view().properties.timestamp
    if timestamp is None:
        return True

    retention = f"{consumer.sql.prefix}idem_get_retention(name)" if has_retention else ASSUMED
    [[seconds]] = await transactions.statement(
        f"SELECT date_part('epoch', {retention}) FROM concat(%s::text) name", consumer.name)
    return (datetime.now(UTC) - timestamp).total_seconds() > float(seconds)


async def _has_record(transactions: Transactions, consumer: Consumer, envelope: Envelope) -> bool:
    try:
        return envelope.has_id() and bool(await transactions.statement(
            f"SELECT state FROM {consumer.sql.prefix}idem_status(%s::text, %s::text)",
            key_of(envelope.message), consumer.name))
    except Exception as error:
        if classify(error) != "invalid":
            raise
        return False  # the database's encoding cannot hold this id
