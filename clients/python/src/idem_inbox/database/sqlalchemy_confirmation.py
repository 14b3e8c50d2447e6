"""Confirms a commit below SQLAlchemy, so that no listener runs for it."""
from contextlib import closing
from typing import Any

from sqlalchemy.engine import Connection

from ..messages.errors import raise_as_outage
from .confirmation import HAS_COMMITTED, Receipt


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
    """
    adapted: Any = connection.connection.dbapi_connection
    if connection.dialect.driver == "asyncpg":
        return bool(adapted.run_async(lambda driver: _ask_asyncpg(driver, transaction_id)))
    with closing(adapted.cursor()) as cursor:
        cursor.execute(HAS_COMMITTED, (transaction_id,))
        [[has_committed]] = cursor.fetchall()
    if has_committed:
        adapted.commit()
    return bool(has_committed)


async def _ask_asyncpg(driver: Any, transaction_id: int) -> bool:
    await driver.execute("BEGIN")
    # Only a statement without parameters is not prepared first, and it returns only its tag.
    if await driver.execute(f"SELECT WHERE ({HAS_COMMITTED % transaction_id})") != "SELECT 1":
        return False
    await driver.execute("COMMIT")
    return True
