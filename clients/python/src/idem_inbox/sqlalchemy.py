"""The inbox and the runner on SQLAlchemy with psycopg. Handlers get a session."""
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import TYPE_CHECKING, Any

from sqlalchemy import event
from sqlalchemy.engine import Connection
from sqlalchemy.orm import Session
from sqlalchemy.pool import AssertionPool, QueuePool, SingletonThreadPool, StaticPool

from .inbox.asynchronous import AsyncBase, Awaiting
from .runner.asynchronous import AsyncRunnerBase
from .inbox.transactions import Rows
from .database.connection import EndingQueries
from .messages.errors import AfterCommit, UsageError
from .database.job import Loan
from .inbox.synchronous import Blocking, SyncBase
from .runner.synchronous import SyncRunner

if TYPE_CHECKING:  # importing it requires greenlet
    from sqlalchemy.ext.asyncio import AsyncSession


def _require_idle(session: Session) -> None:
    bind = session.bind
    if session.in_transaction() or (isinstance(bind, Connection) and bind.in_transaction()):
        raise UsageError("the session is already in a transaction, so the inbox could not commit")


def _refuse_commit(session: Session) -> None:
    if not session.in_nested_transaction():
        raise UsageError("a handler must not commit; use session.flush()")


def _refuse_autocommit(session: Session) -> None:
    if getattr(session.connection().connection, "autocommit", False):
        raise UsageError("under AUTOCOMMIT, the claim would commit without the work")


@contextmanager
def _without_commits(session: Session) -> Iterator[None]:
    event.listen(session, "before_commit", _refuse_commit)
    try:
        yield
    finally:
        event.remove(session, "before_commit", _refuse_commit)


def _raise_if_committed(transaction: object, error: Exception) -> None:
    """A listener of our own could not tell: the application's may run first, and raise."""
    if getattr(getattr(transaction, "_state", None), "name", None) == "COMMITTED":
        raise AfterCommit(error) from None


def _makes(database: object, method: str) -> bool:
    """Whether it makes sessions with that method. Only a sessionmaker tells beforehand."""
    kind = getattr(database, "class_", None)
    return callable(database) and (not isinstance(kind, type) or hasattr(kind, method))


def _execute(session: Session, sql: str, values: tuple[object, ...]) -> Rows:
    session.flush()  # so that an error belongs to the handler that caused it
    # A list of one row, or version 1.4 would take a leading array for several rows.
    result = session.connection().exec_driver_sql(sql, [values] if values else None)
    return result.fetchall() if result.returns_rows else []


class _Sessions(Blocking[Callable[[], Session], Session]):
    _takes = "a sessionmaker, such as sessionmaker(engine)"

    def _accepts(self, database: object) -> bool:
        return _makes(database, "query")

    @contextmanager
    def _transaction(self) -> Iterator[Session]:
        session = self._database()
        if not isinstance(session, Session):
            raise self._wrong_database(session)
        _require_idle(session)
        with session:
            transaction = session.begin()
            try:
                with transaction, _without_commits(session):
                    _refuse_autocommit(session)
                    with EndingQueries(session.connection().connection.driver_connection):
                        yield session
            except Exception as error:
                _raise_if_committed(transaction, error)
                raise

    async def _query(self, tx: Session, sql: str, *values: object) -> Rows:
        return _execute(tx, sql, values)


class _AsyncSessions(Awaiting[Callable[[], "AsyncSession"], "AsyncSession"]):
    _takes = "an async_sessionmaker, such as async_sessionmaker(engine)"

    def _accepts(self, database: object) -> bool:
        return _makes(database, "run_sync")

    @asynccontextmanager
    async def _transaction(self) -> AsyncIterator["AsyncSession"]:
        session = self._database()
        if not hasattr(session, "sync_session"):
            raise self._wrong_database(session)
        _require_idle(session.sync_session)
        async with session:
            transaction = session.begin()
            try:
                async with transaction:
                    await session.run_sync(_refuse_autocommit)
                    with _without_commits(session.sync_session):
                        yield session
            except Exception as error:
                _raise_if_committed(transaction.sync_transaction, error)
                raise

    async def _query(self, tx: "AsyncSession", sql: str, *values: object) -> Rows:
        return await tx.run_sync(_execute, sql, values)


class Inbox(_Sessions, SyncBase[Callable[[], Session], Session]):
    pass


class AsyncInbox(_AsyncSessions, AsyncBase[Callable[[], "AsyncSession"], "AsyncSession"]):
    pass


def _pool_size(sessions: object) -> int | None:
    bind = getattr(sessions, "kw", {}).get("bind")
    if bind is None:
        return None
    pool = getattr(bind, "pool", None)  # a Connection has none
    if pool is None or isinstance(pool, StaticPool | SingletonThreadPool | AssertionPool):
        return 1
    if isinstance(pool, QueuePool) and pool.size() > 0 and pool._max_overflow >= 0:
        return pool.size() + pool._max_overflow
    return None


def _lend(connection: Connection, release: Callable[[], object]) -> None:
    driver: Any = connection.connection.driver_connection
    if not hasattr(getattr(driver, "info", None), "parameter_status"):
        raise UsageError("the runner needs an engine on psycopg, version 2 or 3")
    Loan(driver, release, is_over=lambda: connection.closed or connection.invalidated)


class Runner(_Sessions, SyncRunner[Callable[[], Session], Session]):
    def _pool_size(self) -> int | None:
        return _pool_size(self._database)

    @contextmanager
    def _transaction(self) -> Iterator[Session]:
        with super()._transaction() as session:
            connection = session.connection()
            _lend(connection, connection.invalidate)
            yield session


class AsyncRunner(_AsyncSessions, AsyncRunnerBase[Callable[[], "AsyncSession"], "AsyncSession"]):
    def _pool_size(self) -> int | None:
        return _pool_size(self._database)

    @asynccontextmanager
    async def _transaction(self) -> AsyncIterator["AsyncSession"]:
        async with super()._transaction() as session:
            connection = await session.connection()
            assert connection.sync_connection
            _lend(connection.sync_connection, connection.invalidate)
            yield session
