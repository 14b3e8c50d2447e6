"""The inbox on psycopg 3. Pass a connection or a psycopg_pool pool; handlers get a connection."""
import inspect
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import (
    AbstractAsyncContextManager, AbstractContextManager, asynccontextmanager, contextmanager,
)
from functools import cached_property
from typing import Any, Protocol
from weakref import WeakKeyDictionary

from psycopg import AsyncConnection, AsyncCursor, Connection, Cursor
from psycopg.pq import TransactionStatus
from psycopg.rows import tuple_row

from ._async import AsyncBase
from ._base import Rows
from ._connection import EndingQueries, end_transaction
from ._errors import UsageError
from ._install import install_sql
from ._sync import SyncBase

# Threads that share a connection take turns, or their transactions would merge.
_turns: "WeakKeyDictionary[Connection[Any], threading.RLock]" = WeakKeyDictionary()


class Pool(Protocol):
    def connection(self) -> AbstractContextManager[Connection[Any]]: ...


class AsyncPool(Protocol):
    def connection(self) -> AbstractAsyncContextManager[AsyncConnection[Any]]: ...


def _is_pool(database: object, asynchronous: bool) -> bool:
    getconn = getattr(database, "getconn", None)  # a pool of the user's own may have none
    return (callable(getattr(database, "connection", None))
            and not hasattr(type(database), "get_bind")  # a session of SQLAlchemy
            and (getconn is None or inspect.iscoroutinefunction(getconn) == asynchronous))


def _require_idle(connection: Connection[Any] | AsyncConnection[Any]) -> None:
    if connection.pgconn.transaction_status == TransactionStatus.IDLE:
        return
    if connection.closed:
        raise UsageError("the connection is closed; pass a pool to reconnect after an outage")
    raise UsageError("the connection is already in a transaction, so the inbox could not commit")


class Inbox(SyncBase[Connection[Any] | Pool, Connection[Any]]):
    _takes = "a psycopg 3 Connection or ConnectionPool"

    def _accepts(self, database: object) -> bool:
        return isinstance(database, Connection) or _is_pool(database, asynchronous=False)

    @cached_property
    def _cursors(self) -> dict[str, Cursor[Any]]:
        """By statement: a cursor that repeats one need not look up its adapters again."""
        return {}

    @contextmanager
    def _transaction(self) -> Iterator[Connection[Any]]:
        database = self._database
        if isinstance(database, Connection):
            with _turns.get(database) or _turns.setdefault(database, threading.RLock()):
                _require_idle(database)
                try:
                    with database.transaction(), EndingQueries(database):
                        yield database
                except BaseException:
                    end_transaction(database)
                    raise
        else:
            with database.connection() as connection, connection.transaction():
                with EndingQueries(connection):
                    yield connection

    async def _query(self, tx: Connection[Any], sql: str, *values: object) -> Rows:
        cursor = self._cursors.get(sql)
        if cursor is None or cursor.connection is not tx:
            cursor = self._cursors[sql] = Cursor(tx, row_factory=tuple_row)
        cursor.execute(sql, values)
        return [] if cursor.rownumber is None else cursor.fetchall()


class AsyncInbox(AsyncBase[AsyncConnection[Any] | AsyncPool, AsyncConnection[Any]]):
    """Concurrent calls need a pool."""

    _takes = "a psycopg 3 AsyncConnection or AsyncConnectionPool"

    def _accepts(self, database: object) -> bool:
        return isinstance(database, AsyncConnection) or _is_pool(database, asynchronous=True)

    @cached_property
    def _cursors(self) -> dict[str, AsyncCursor[Any]]:
        return {}

    @asynccontextmanager
    async def _transaction(self) -> AsyncIterator[AsyncConnection[Any]]:
        database = self._database
        if isinstance(database, AsyncConnection):
            _require_idle(database)
            try:
                async with database.transaction():
                    with EndingQueries(database):
                        yield database
            except BaseException:
                end_transaction(database)
                raise
        else:
            async with database.connection() as connection, connection.transaction():
                with EndingQueries(connection):
                    yield connection

    async def _query(self, tx: AsyncConnection[Any], sql: str, *values: object) -> Rows:
        cursor = self._cursors.get(sql)
        if cursor is None or cursor.connection is not tx:
            cursor = self._cursors[sql] = AsyncCursor(tx, row_factory=tuple_row)
        await cursor.execute(sql, values)
        return [] if cursor.rownumber is None else await cursor.fetchall()


def install(connection: Connection[Any], schema: str | None = None) -> None:
    """Installs or updates the portable edition, and commits unless a transaction is open."""
    with connection.transaction():
        connection.execute(install_sql(schema))
