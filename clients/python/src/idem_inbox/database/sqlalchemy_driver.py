"""A runner's connections on SQLAlchemy, for threads and for asyncio."""
from collections.abc import Awaitable, Callable
from typing import Any
from weakref import WeakSet

from sqlalchemy import event
from sqlalchemy.pool import AssertionPool, QueuePool, SingletonThreadPool, StaticPool

from ..messages.errors import UsageError
from ..runtime.interface import Runtime
from .driver import Driver, Loan
from .interface import Adapter, Rows, T
from .sqlalchemy_internals import check_pool, most_connections, replace_connections

LOAN = "idem_inbox.loan"  # in the info of a pooled connection

_watched_pools: WeakSet[object] = WeakSet()


def _pool_size(sessions: object) -> int | None:
    bind = getattr(sessions, "kw", {}).get("bind")
    if bind is None:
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
            record.invalidate()


class SessionLoan(Loan):
    def __init__(self, session: object, wrapper: Any, runtime: Runtime) -> None:
        """wrapper is the session's Connection or AsyncConnection."""
        connection = wrapper.sync_connection if runtime.is_async else wrapper
        super().__init__(session, connection.connection.driver_connection)
        if not hasattr(getattr(self.connection, "info", None), "parameter_status"):
            raise UsageError("the runner needs an engine on psycopg, version 2 or 3")
        self._wrapper = wrapper
        self._runtime = runtime
        self.pool = connection.engine.pool
        connection.info[LOAN] = self

    async def discard(self) -> None:
        await self._runtime.result(self._wrapper.invalidate())


class SessionDriver(Driver):
    def __init__(self, sessions: object, adapter: Adapter, runtime: Runtime) -> None:
        self.runtime = runtime
        self.pool_size = _pool_size(sessions)
        self._adapter = adapter
        self._pool: Any = None  # a function that makes sessions does not tell beforehand

    async def transact(self, work: Callable[[Loan], Awaitable[T]], late: list[Exception]) -> T:
        async def lend(session: Any) -> T:
            wrapper = await self.runtime.result(session.connection())
            loan = SessionLoan(session, wrapper, self.runtime)
            if loan.pool not in _watched_pools:
                check_pool(loan.pool)
                event.listen(loan.pool, "checkin", _end_loan)
                _watched_pools.add(loan.pool)
            self._pool = loan.pool
            return await work(loan)

        return await self._adapter.transact(lend, late)

    async def query(self, tx: Any, sql: str, *values: object) -> Rows:
        return await self._adapter.query(tx, sql, *values)

    async def drop_spares(self) -> None:
        if self._pool is not None:
            replace_connections(self._pool)
