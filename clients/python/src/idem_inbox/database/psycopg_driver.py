"""A runner's connections on psycopg 3, for threads and for asyncio."""
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from typing import Any

from psycopg import AsyncCursor, Cursor
from psycopg.rows import tuple_row

from ..messages.errors import ROLLED_BACK
from ..runtime.interface import Runtime
from .connection import IN_TRANSACTION
from .driver import Driver, Loan
from .interface import Rows, T
from .pipelined_begin import PipelinedBegin
from .pool import ApplicationPool, OwnPool
from .settings import MARK

# A pooler answers for another process. Older ones do not support prepared statements.
IS_POOLED = "SELECT pg_backend_pid() <> %s::int8"


class PsycopgLoan(Loan):
    def __init__(self, connection: Any, is_new: bool, borrowed: AsyncExitStack) -> None:
        super().__init__(connection, connection)
        self.is_unchecked = is_new  # whether it may lead to a pooler
        self.transaction = AsyncExitStack()
        self._borrowed = borrowed

    def is_marked(self) -> bool:
        pgconn = self.connection.pgconn  # which is faster than connection.info
        return bool(pgconn.transaction_status == IN_TRANSACTION
                    and pgconn.parameter_status(MARK.encode()) == b"on")

    def end(self) -> None:
        self.is_over = True
        if self.is_condemned or self.is_unchecked:
            self.connection.pgconn.finish()

    async def discard(self) -> None:
        self.end()
        await self._borrowed.aclose()


class PsycopgDriver(Driver):
    def __init__(self, database: Any, runtime: Runtime, time_limit: float) -> None:
        self.runtime = runtime
        self.pool_size = getattr(database, "max_size", None)
        self._cursor = AsyncCursor if runtime.is_async else Cursor
        self._pool: OwnPool | ApplicationPool
        if isinstance(database, str):
            self._pool = OwnPool(database, runtime, time_limit)
            self.may_have_hooks = False
        else:
            self._pool = ApplicationPool(database, runtime)
            self.may_have_hooks = not type(database).__module__.startswith("psycopg_pool")

    async def transact(self, work: Callable[[Loan], Awaitable[T]], late: list[Exception]) -> T:
        async with AsyncExitStack() as borrowed:
            connection, is_new = await self._pool.borrow(until=borrowed)
            loan = PsycopgLoan(connection, is_new, borrowed)
            try:
                async with loan.transaction:
                    return await work(loan)
            finally:
                loan.end()
        raise RuntimeError(ROLLED_BACK)  # psycopg swallows its Rollback

    async def begin(self, loan: PsycopgLoan, sql: str, *values: str | bytes | None) -> Rows:
        connection, runtime = loan.connection, self.runtime
        if loan.is_unchecked:
            [[is_pooled]] = await self.query(connection, IS_POOLED, connection.info.backend_pid)
            await runtime.result(connection.rollback())
            if is_pooled:
                connection.prepare_threshold = None
            loan.is_unchecked = False
        pipelined = PipelinedBegin(connection, sql, values)
        if not pipelined.is_possible():
            await runtime.enter(loan.transaction, connection.transaction())
            return await self.query(connection, sql, *values)
        await runtime.enter(loan.transaction, pipelined.block())
        rows: Rows = await runtime.result(connection.wait(pipelined.exchange()))
        return rows

    async def query(self, tx: Any, sql: str, *values: object) -> Rows:
        cursor = self._cursor(tx, row_factory=tuple_row)
        await self.runtime.result(cursor.execute(sql, values))
        return [] if cursor.rownumber is None else await self.runtime.result(cursor.fetchall())

    async def drop_spares(self) -> None:
        await self._pool.drop_spares()

    def close(self) -> None:
        self._pool.close()
        super().close()
