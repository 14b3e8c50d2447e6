"""Confirms a commit in one round trip, below SQLAlchemy, so that no listener runs for it."""
from collections.abc import Iterator
from contextlib import closing, contextmanager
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
        raise_as_outage(error)
        raise
    if not has_committed:
        connection.invalidate()  # it may still be in the transaction, and hold the claim
        raise receipt.unconfirmed()


def _has_committed(connection: Connection, transaction_id: int) -> bool:
    adapted: Any = connection.connection.dbapi_connection
    if connection.dialect.driver == "asyncpg":
        # Only a statement without parameters is not prepared first, and it returns only its tag.
        sql = f"SELECT WHERE ({HAS_COMMITTED % transaction_id})"
        return bool(adapted.run_async(lambda driver: driver.execute(sql)) == "SELECT 1")
    with _without_begin(adapted, connection.dialect.driver), closing(adapted.cursor()) as cursor:
        cursor.execute(HAS_COMMITTED, (transaction_id,))
        return bool(cursor.fetchall()[0][0])


@contextmanager
def _without_begin(adapted: Any, driver: str) -> Iterator[None]:
    """Unless they have their defaults, psycopg2 would SET these options when autocommit ends."""
    options = ("isolation_level", "readonly", "deferrable") if driver == "psycopg2" else ()
    saved = {name: getattr(adapted, name) for name in options}
    for name in saved:
        setattr(adapted, name, None)
    adapted.autocommit = True
    yield
    adapted.autocommit = False
    for name, value in saved.items():
        setattr(adapted, name, value)
