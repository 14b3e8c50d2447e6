"""Confirms a commit below SQLAlchemy, so that no listener runs for it."""
from contextlib import closing
from typing import Any

from sqlalchemy.engine import Connection

from ..messages.errors import raise_as_outage
from .confirmation import HAS_COMMITTED, Receipt
from .interface import Rows


def confirm(connection: Connection, receipt: Receipt) -> None:
    """Call it after SQLAlchemy's commit, while the session still has the connection."""
    if not receipt.id:
        return
    try:
        has_committed = _has_committed(connection, receipt.id)
    except Exception as error:
        connection.invalidate()
        receipt.raise_if_unknown(error)
        raise_as_outage(error)
        raise
    if not has_committed:
        connection.invalidate()  # it may still be in the transaction, and hold the claim
        raise receipt.unconfirmed()


def _has_committed(connection: Connection, transaction_id: int) -> bool:
    """Asks inside a transaction, because a pooler may send a lone SELECT to a replica.

    After a no, it commits nothing, because the transaction in question may be the open one.
    One string of three statements would not do: PgDog answers its BEGIN, and runs nothing.
    """
    adapted: Any = connection.connection.dbapi_connection
    if connection.dialect.driver == "asyncpg":
        return bool(adapted.run_async(lambda driver: _ask_asyncpg(driver, transaction_id)))
    if connection.dialect.driver == "psycopg" and (
            rows := _ask_in_pipeline(connection, transaction_id)):
        return rows == [["t"]]
    with closing(adapted.cursor()) as cursor:
        cursor.execute(HAS_COMMITTED, (str(transaction_id),))
        [[has_committed]] = cursor.fetchall()
    if has_committed:
        adapted.commit()
    return bool(has_committed)


def _ask_in_pipeline(connection: Connection, transaction_id: int) -> Rows | None:
    """Takes one round trip instead of three. Returns None if the connection does not allow that."""
    from .psycopg_internals import PipelinedTransaction  # the other drivers may be the only ones

    pooled: Any = connection.connection
    question = PipelinedTransaction(pooled.driver_connection, HAS_COMMITTED, [str(transaction_id)])
    if not question.is_possible():
        return None
    if connection.dialect.is_async:
        rows: Rows | None = pooled.dbapi_connection.run_async(lambda _: question.run_alone_async())
        return rows
    return question.run_alone()


async def _ask_asyncpg(driver: Any, transaction_id: int) -> bool:
    await driver.execute("BEGIN")
    # Only a statement without parameters is not prepared first, and it returns only its tag.
    if await driver.execute(f"SELECT WHERE ({HAS_COMMITTED % transaction_id})") != "SELECT 1":
        return False
    await driver.execute("COMMIT")
    return True
