"""Finds out whether the inbox would still recognize a message that it has processed."""
from datetime import UTC, datetime

from ..database.consumer import Consumer
from ..database.transactions import Transactions
from ..messages.envelope import Envelope
from ..messages.errors import classify
from ..messages.types import key_of

# Each edition keeps the retention elsewhere, and a consumer's role need not be able to read it.
PRIVILEGES = """
    SELECT has_function_privilege(to_regproc(prefix || 'idem_status'), 'EXECUTE'),
           has_table_privilege(to_regclass(prefix || 'idem_generation'), 'SELECT')
               AND has_function_privilege(to_regproc(prefix || 'idem_next_step'), 'EXECUTE'),
           has_table_privilege(to_regclass(prefix || 'idem_setting'), 'SELECT'),
           has_table_privilege(to_regclass(prefix || 'idem_consumer'), 'SELECT')
    FROM concat(quote_ident(%s::text) || '.') prefix"""
ASSUMED = "nullif(current_setting('idem_inbox.retention', true), '')::interval, '14 days'"


async def may_have_forgotten(transactions: Transactions, consumer: Consumer,
                             envelope: Envelope) -> bool:
    [[has_status, has_generation, has_setting, has_consumer]] = await transactions.statement(
        PRIVILEGES, consumer.schema)
    if has_status and await _has_record(transactions, consumer, envelope):
        return False
    timestamp = envelope.view().properties.timestamp
    if timestamp is None:
        return True

    prefix, stored, own = consumer.sql.prefix, "NULL", "NULL"
    if has_generation:
        stored = f"SELECT retention FROM {prefix}idem_generation LIMIT 1"
    elif has_setting:
        stored = f"SELECT max(retention) FROM {prefix}idem_setting"
    if has_consumer:
        own = f"SELECT max(retention) FROM {prefix}idem_consumer WHERE name = wanted"
    [[seconds]] = await transactions.statement(
        f"SELECT extract(epoch FROM greatest(coalesce(({stored}), {ASSUMED}), ({own})))::float8"
        " FROM concat(%s::text) wanted", consumer.name)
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
