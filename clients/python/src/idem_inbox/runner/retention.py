"""Finds out whether the inbox would still recognize a message that it has processed."""
from datetime import UTC, datetime

from ..database.consumer import Consumer
from ..database.transactions import Transactions
from ..messages.envelope import Envelope
from ..messages.errors import classify
from ..messages.types import key_of


async def may_have_forgotten(transactions: Transactions, consumer: Consumer, envelope: Envelope,
                             unless_new: bool) -> bool:
    if await _has_record(transactions, consumer, envelope):
        return False
    if timestamp := envelope.view().properties.timestamp:
        [[seconds]] = await transactions.statement(
            f"SELECT date_part('epoch', {consumer.sql.prefix}idem_get_retention(%s::text))",
            consumer.name)
        if (datetime.now(UTC) - timestamp).total_seconds() <= float(seconds):
            return False
    return not (unless_new and await _is_new(transactions, consumer))


async def _is_new(transactions: Transactions, consumer: Consumer) -> bool:
    inbox = consumer.sql.prefix
    [[may_read]] = await transactions.statement(
        "SELECT has_column_privilege(%s::text, 'created_at', 'SELECT')", f"{inbox}idem_consumer")
    return may_read and not await transactions.statement(
        f"SELECT 1 FROM {inbox}idem_consumer WHERE name = %s::text"
        f" AND created_at <= now() - {inbox}idem_get_retention(%s::text)",
        consumer.name, consumer.name)


async def _has_record(transactions: Transactions, consumer: Consumer, envelope: Envelope) -> bool:
    try:
        return envelope.has_id() and bool(await transactions.statement(
            f"SELECT state FROM {consumer.sql.prefix}idem_status(%s::text, %s::text)",
            key_of(envelope.message), consumer.name))
    except Exception as error:
        if classify(error) != "invalid":
            raise
        return False  # the database's encoding cannot hold this id
