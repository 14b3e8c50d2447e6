"""A runner's connections on SQLAlchemy, for threads and for asyncio."""
import threading
from collections.abc import Awaitable, Callable
from typing import Any
from weakref import WeakSet

from sqlalchemy import event
from sqlalchemy.engine import Connection
from sqlalchemy.pool import AssertionPool, QueuePool, SingletonThreadPool, StaticPool

from ..messages.errors import UsageError
from ..runtime.interface import Runtime
from .asyncpg_internals import AsyncpgCanceller
from .connection import close_for_pool, lending_pool
from .driver import Disconnector, Driver, Loan
from .interface import Rows, T
from .sqlalchemy_adapter import AsyncSessionAdapter, SessionAdapter
from .sqlalchemy_internals import check_pool, most_connections, replace_connections

LOAN = "idem_inbox.loan"  # in the info of a pooled connection

_watched_pools: WeakSet[object] = WeakSet()


def _is_in_test_transaction(bind: object) -> bool:
    connection = getattr(bind, "sync_connection", bind)
    return isinstance(connection, Connection) and connection.in_transaction()


def _pool_size(bind: object) -> int | None:
    if bind is None or _is_in_test_transaction(bind):
        return None
    pool = getattr(bind, "pool", None)  # a Connection has none
    if pool is None or isinstance(pool, StaticPool | SingletonThreadPool | AssertionPool):
        return 1
    return most_connections(pool) if isinstance(pool, QueuePool) else None


def _end_loan(_connection: object, record: Any) -> None:
    """A session gives its connection back as part of its commit, so only the pool can tell us."""
    if loan := record.info.pop(LOAN, None):
        loan.is_over = True
        if loan.is_condemned:
            loan.invalidate(record)


class SessionLoan(Loan):
    """An engine may get its connections from psycopg's pool, with close_returns=True.

    SQLAlchemy's close() then gives a connection back to be lent again, so this closes it first.
    Since psycopg 3.3, close() does nothing to a closed connection, so this has to give that back.
    With an older psycopg, the pool's own subclass gives it back, and a second return would make the
    pool grow.
    """

    def __init__(self, session: object, wrapper: Any, runtime: Runtime) -> None:
        """wrapper is the session's Connection or AsyncConnection."""
        connection = wrapper.sync_connection if runtime.is_async else wrapper
        super().__init__(session, connection.connection.driver_connection)
        self._check_driver()
        self._wrapper = wrapper
        self._runtime = runtime
        self.pool = connection.engine.pool
        self.lender = lending_pool(self.connection)
        self._giving_back = threading.Lock()
        connection.info[LOAN] = self

    async def discard(self) -> None:
        if hasattr(self.connection, "pgconn"):  # another step of the handler may be using it
            await close_for_pool(self.connection, self._runtime)
        self._close()
        await self._runtime.result(self._wrapper.invalidate())
        await self.give_back_if_closed()

    def invalidate(self, record: Any) -> None:
        if record.dbapi_connection is not None:  # or else another borrower may have it by now
            self._close()
        record.invalidate()

    async def give_back_if_closed(self) -> None:
        is_owed = (getattr(self.lender, "close_returns", False) and self.is_closed()
                   and lending_pool(self.connection)
                   and not type(self.connection).__module__.startswith("psycopg_pool"))
        if is_owed and self._giving_back.acquire(blocking=False):  # by the job or its time limit
            await self._runtime.result(self.lender.putconn(self.connection))

    def _close(self) -> None:
        if pgconn := getattr(self.connection, "pgconn", None):  # psycopg2 has no such pool
            pgconn.finish()

    def _check_driver(self) -> None:
        if not hasattr(getattr(self.connection, "info", None), "parameter_status"):
            raise UsageError("the runner needs an engine on psycopg, version 2 or 3, or on asyncpg")


class AsyncpgLoan(SessionLoan):
    def is_closed(self) -> bool:
        return bool(self.connection.is_closed())

    def make_canceller(self) -> Disconnector:
        return AsyncpgCanceller(self.connection)

    def invalidate(self, record: Any) -> None:
        """Does not wait, because a cancellation here would cost the pool this place for good."""
        self._close()
        record.invalidate(soft=True)

    def _close(self) -> None:
        self.connection.terminate()  # or SQLAlchemy would wait for the server

    def _check_driver(self) -> None:
        pass


class SessionDriver(Driver):
    def __init__(self, sessions: object, adapter: SessionAdapter | AsyncSessionAdapter,
                 runtime: Runtime) -> None:
        bind = getattr(sessions, "kw", {}).get("bind")
        self.runtime = runtime
        self.pool_size = _pool_size(bind)
        self._is_only_for_tests = _is_in_test_transaction(bind)
        self._adapter = adapter
        self._pool: Any = None  # a function that makes sessions does not tell beforehand
        self._lender: Any = None  # psycopg's pool, if the engine borrows from one

    async def transact(self, work: Callable[[Loan], Awaitable[T]], late: list[Exception]) -> T:
        if self._is_only_for_tests:
            raise UsageError("these sessions share one connection, which is enough only for"
                             " try_once(); bind them to an engine")
        return await self._transact(work, late, may_nest=False)

    async def transact_here(self, work: Callable[[Loan], Awaitable[T]], late: list[Exception]) -> T:
        return await self._transact(work, late, may_nest=True)

    async def query(self, tx: Any, sql: str, *values: object) -> Rows:
        return await self._adapter.query(tx, sql, *values)

    async def drop_spares(self) -> None:
        if self._pool is not None:
            replace_connections(self._pool)
        if self._lender is not None:
            from .pool import ApplicationPool  # without one, psycopg 3 may not be installed

            await ApplicationPool(self._lender, self.runtime).drop_spares()

    async def _transact(self, work: Callable[[Loan], Awaitable[T]], late: list[Exception],
                        may_nest: bool) -> T:
        loan: SessionLoan | None = None

        async def lend(session: Any) -> T:
            nonlocal loan
            loan = await self._make_loan(session)
            return await work(loan)

        try:
            return await self._adapter.transact(lend, late, may_nest)
        finally:
            if loan:
                await loan.give_back_if_closed()

    async def _make_loan(self, session: Any) -> SessionLoan:
        wrapper = await self.runtime.result(session.connection())
        kind = AsyncpgLoan if wrapper.dialect.driver == "asyncpg" else SessionLoan
        loan = kind(session, wrapper, self.runtime)
        if loan.pool not in _watched_pools:
            check_pool(loan.pool)
            event.listen(loan.pool, "checkin", _end_loan)
            _watched_pools.add(loan.pool)
        self._pool, self._lender = loan.pool, loan.lender
        return loan
