"""An inbox's transactions on psycopg 3."""
import threading
from collections.abc import Awaitable, Callable
from typing import Any, Generic, TypeVar
from weakref import WeakKeyDictionary

from psycopg import AsyncConnection, AsyncCursor, Connection, Cursor
from psycopg.pq import TransactionStatus
from psycopg.rows import tuple_row

from ..database.connection import (
    CommitWatch,
    EndingQueries,
    close_for_pool,
    end_transaction,
    expire,
    is_replaceable,
)
from ..database.interface import Rows, T
from ..database.psycopg_commit_internals import CommitCheck
from ..messages.errors import ROLLED_BACK, UsageError
from ..runtime.leftover_tasks import LeftoverTasks
from ..runtime.tasks import TaskRuntime

C = TypeVar("C", Cursor[Any], AsyncCursor[Any])

# Threads that share a connection take turns, or their transactions would merge.
_turns: "WeakKeyDictionary[Connection[Any], threading.RLock]" = WeakKeyDictionary()


def _require_idle(connection: Connection[Any] | AsyncConnection[Any]) -> None:
    if connection.pgconn.transaction_status == TransactionStatus.IDLE:
        return
    if connection.closed:
        raise UsageError("the connection is closed; pass a pool to reconnect after an outage")
    raise UsageError("the connection is already in a transaction, so the inbox could not commit")


async def _commit(connection: Connection[Any], work: Callable[[Any], Awaitable[T]],
                  check: CommitCheck) -> T:
    with CommitWatch() as watch, connection.transaction(), EndingQueries(connection):
        result = await work(connection)
        watch.connection = connection
        check.watch(connection)
        return result
    raise RuntimeError(ROLLED_BACK)  # psycopg swallows its Rollback


async def _commit_async(connection: AsyncConnection[Any], work: Callable[[Any], Awaitable[T]],
                        check: CommitCheck) -> T:
    with CommitWatch() as watch:
        async with connection.transaction():
            with EndingQueries(connection):
                result = await work(connection)
            watch.connection = connection
            check.watch(connection)
            return result
    raise RuntimeError(ROLLED_BACK)


class Cursors(Generic[C]):
    """A cursor that repeats a statement need not look up its adapters again."""

    def __init__(self, kind: type[C]) -> None:
        self._kind: type[C] = kind
        self._by_statement: dict[str, C] = {}

    def get(self, tx: Any, sql: str) -> C:
        cursor = self._by_statement.get(sql)
        if cursor is None or cursor.connection is not tx:
            cursor = self._by_statement[sql] = self._kind(tx, row_factory=tuple_row)
        return cursor


class PsycopgAdapter:
    def __init__(self, database: Any) -> None:
        self._database = database
        self._cursors = Cursors(Cursor)

    async def transact(self, work: Callable[[Any], Awaitable[T]], late: list[Exception]) -> T:
        database = self._database
        if isinstance(database, Connection):
            with _turns.get(database) or _turns.setdefault(database, threading.RLock()):
                _require_idle(database)
                try:
                    with CommitCheck() as check:
                        return await _commit(database, work, check)
                except BaseException:
                    end_transaction(database)
                    raise
        with CommitCheck() as check, database.connection() as connection:
            return await _commit(connection, work, check)

    async def query(self, tx: Connection[Any], sql: str, *values: object) -> Rows:
        cursor = self._cursors.get(tx, sql).execute(sql, values)
        return [] if cursor.rownumber is None else cursor.fetchall()


class AsyncPsycopgAdapter:
    def __init__(self, database: Any) -> None:
        self._database = database
        self._cursors = Cursors(AsyncCursor)

    async def transact(self, work: Callable[[Any], Awaitable[T]], late: list[Exception]) -> T:
        database = self._database
        if isinstance(database, AsyncConnection):
            _require_idle(database)
            try:
                with CommitCheck() as check:
                    return await _commit_async(database, work, check)
            except BaseException:
                end_transaction(database)
                raise
        leftovers = LeftoverTasks()
        with CommitCheck() as check:
            async with database.connection() as connection:
                try:
                    with leftovers:
                        return await _commit_async(connection, work, check)
                except BaseException:
                    if leftovers.find():
                        if is_replaceable(connection, database):
                            await close_for_pool(connection, TaskRuntime())
                        else:
                            expire(connection)
                    raise

    async def query(self, tx: AsyncConnection[Any], sql: str, *values: object) -> Rows:
        cursor = await self._cursors.get(tx, sql).execute(sql, values)
        return [] if cursor.rownumber is None else await cursor.fetchall()
