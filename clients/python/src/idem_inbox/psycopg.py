"""The inbox and the runner on psycopg 3. Handlers get a connection."""
import inspect
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import (
    AbstractAsyncContextManager, AbstractContextManager, AsyncExitStack, ExitStack,
    asynccontextmanager, contextmanager,
)
from functools import cached_property
from typing import Any, Generic, Protocol, TypeVar
from weakref import WeakKeyDictionary

from psycopg import AsyncConnection, AsyncCursor, Connection, Cursor
from psycopg.pq import TransactionStatus
from psycopg.rows import tuple_row

from .inbox.asynchronous import AsyncBase
from .runner.asynchronous import AsyncRunnerBase
from .inbox.transactions import Rows
from .database.connection import EndingQueries, end_transaction
from .messages.errors import UsageError
from .database.install import install_sql
from .database.job import Loan
from .database.pool import OwnAsyncPool, OwnPool
from .inbox.synchronous import SyncBase
from .runner.synchronous import SyncRunner

C = TypeVar("C", Cursor[Any], AsyncCursor[Any])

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


class _Cursors(Generic[C]):
    """A cursor that repeats a statement need not look up its adapters again.

    An inbox usually runs several statements on one connection, so it keeps a cursor for each
    statement. A runner repeats its claim on several connections, and keeps one for each of those.
    """

    _cursor_class: type[C]
    _keeps_by_connection = False

    @cached_property
    def _cursors(self) -> dict[object, C]:
        return {}

    def _cursor(self, tx: Any, sql: str) -> C:
        key = tx if self._keeps_by_connection else sql
        cursor = self._cursors.get(key)
        if cursor is None or cursor.connection is not tx:
            if self._keeps_by_connection:
                self._forget_closed()
            cursor = self._cursors[key] = self._cursor_class(tx, row_factory=tuple_row)
        return cursor

    def _forget_closed(self) -> None:
        for key, cursor in list(self._cursors.items()):
            if cursor.connection.closed:
                self._cursors.pop(key, None)


class _Queries(_Cursors[Cursor[Any]]):
    _cursor_class = Cursor

    async def _query(self, tx: Connection[Any], sql: str, *values: object) -> Rows:
        cursor = self._cursor(tx, sql).execute(sql, values)
        return [] if cursor.rownumber is None else cursor.fetchall()


class _AsyncQueries(_Cursors[AsyncCursor[Any]]):
    _cursor_class = AsyncCursor

    async def _query(self, tx: AsyncConnection[Any], sql: str, *values: object) -> Rows:
        cursor = await self._cursor(tx, sql).execute(sql, values)
        return [] if cursor.rownumber is None else await cursor.fetchall()


class Inbox(_Queries, SyncBase[Connection[Any] | Pool, Connection[Any]]):
    _takes = "a psycopg 3 Connection or ConnectionPool"

    def _accepts(self, database: object) -> bool:
        return isinstance(database, Connection) or _is_pool(database, asynchronous=False)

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


class AsyncInbox(_AsyncQueries, AsyncBase[AsyncConnection[Any] | AsyncPool, AsyncConnection[Any]]):
    """Concurrent calls need a pool."""

    _takes = "a psycopg 3 AsyncConnection or AsyncConnectionPool"

    def _accepts(self, database: object) -> bool:
        return isinstance(database, AsyncConnection) or _is_pool(database, asynchronous=True)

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


class Runner(_Queries, SyncRunner[str | Pool, Connection[Any]]):
    _takes = "a connection string or a psycopg 3 ConnectionPool"
    _keeps_by_connection = True

    def _accepts(self, database: object) -> bool:
        return isinstance(database, str) or _is_pool(database, asynchronous=False)

    @cached_property
    def _pool(self) -> Pool:
        return OwnPool(self._database) if isinstance(self._database, str) else self._database

    def _pool_size(self) -> int | None:
        return getattr(self._pool, "max_size", None)

    @contextmanager
    def _transaction(self) -> Iterator[Connection[Any]]:
        with ExitStack() as borrowed:
            connection = borrowed.enter_context(self._pool.connection())

            def release() -> None:
                connection.pgconn.finish()
                borrowed.close()

            borrowed.callback(Loan(connection, release).end)
            with connection.transaction():
                yield connection

    def _close(self) -> None:
        if isinstance(self._pool, OwnPool):
            self._pool.close()


class AsyncRunner(_AsyncQueries, AsyncRunnerBase[str | AsyncPool, AsyncConnection[Any]]):
    _takes = "a connection string or a psycopg 3 AsyncConnectionPool"
    _keeps_by_connection = True

    def _accepts(self, database: object) -> bool:
        return isinstance(database, str) or _is_pool(database, asynchronous=True)

    @cached_property
    def _pool(self) -> AsyncPool:
        return OwnAsyncPool(self._database) if isinstance(self._database, str) else self._database

    def _pool_size(self) -> int | None:
        return getattr(self._pool, "max_size", None)

    @asynccontextmanager
    async def _transaction(self) -> AsyncIterator[AsyncConnection[Any]]:
        async with AsyncExitStack() as borrowed:
            connection = await borrowed.enter_async_context(self._pool.connection())

            async def release() -> None:
                connection.pgconn.finish()
                await borrowed.aclose()

            borrowed.callback(Loan(connection, release).end)
            async with connection.transaction():
                yield connection

    def _close(self) -> None:
        if isinstance(self._pool, OwnAsyncPool):
            self._pool.close()


def install(connection: Connection[Any], schema: str | None = None) -> None:
    """Installs or updates the portable edition, and commits unless a transaction is open."""
    with connection.transaction():
        connection.execute(install_sql(schema))
