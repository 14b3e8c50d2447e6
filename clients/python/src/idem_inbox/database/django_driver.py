"""A runner's connections on Django, which keeps one in each thread unless it has a pool."""
import threading
from collections.abc import Awaitable, Callable
from typing import Any

import django
from django.core.exceptions import ImproperlyConfigured
from django.db import connections

from ..messages.errors import UsageError
from ..runtime.threads import ThreadRuntime
from .django_adapter import DjangoAdapter
from .django_internals import close_from_any_thread, close_if_broken, close_unless_usable
from .django_pools import watch_pools
from .driver import Driver, Loan
from .interface import Rows, T

DEFAULT_POOL_SIZE = 4  # psycopg_pool's min_size


def _pool_size(alias: str) -> int | None:
    """Reads only the settings, because a runner is often created before the tests begin.

    A connection's attribute pool would create the pool, which keeps the real database's name.
    """
    options = connections.settings.get(alias, {}).get("OPTIONS", {}).get("pool")
    if not options or django.VERSION < (5, 1):
        return None
    sizes = {} if options is True else options
    return int(sizes.get("max_size") or sizes.get("min_size", DEFAULT_POOL_SIZE))


class DjangoLoan(Loan):
    def is_held(self) -> bool:
        # A callback may have closed it, which gives it back to Django's pool.
        return not self.is_over and self.tx.connection is self.connection

    async def end(self) -> None:
        if self.is_held() and not getattr(self.tx, "pool", None):
            close_if_broken(self.tx)  # a query, which the time limit must cover
        was_held = self.is_held()
        self.is_over = True
        if was_held and self.is_condemned:
            await self.discard()

    async def discard(self) -> None:
        self.is_over = True
        # A pool may turn close() into giving it back.
        if hasattr(self.connection, "pgconn"):
            self.connection.pgconn.finish()
        else:
            self.connection.close()
        close_from_any_thread(self.tx)


class DjangoDriver(Driver):
    def __init__(self, alias: str) -> None:
        self._adapter = DjangoAdapter(alias)
        self._alias = alias
        self.runtime = ThreadRuntime(end_thread=connections.close_all)
        self.pool_size = _pool_size(alias)
        # A thread closes its connection if the spares were dropped since it last used that.
        self._drops = 0
        self._seen = threading.local()

    async def transact(self, work: Callable[[Loan], Awaitable[T]], late: list[Exception]) -> T:
        loan: DjangoLoan | None = None

        def lend(wrapper: Any) -> Awaitable[T]:
            nonlocal loan
            loan = DjangoLoan(wrapper, wrapper.connection)
            return work(loan)

        watch_pools()
        drops = self._drops
        if getattr(self._seen, "drops", drops) != drops:
            connections[self._alias].close()
        self._seen.drops = drops
        try:
            return await self._adapter.transact(lend, late)
        except ImproperlyConfigured as error:
            if loan:
                raise
            raise UsageError(str(error)) from error  # or start() would wait for ever
        finally:
            if loan:
                await loan.end()
            self.end_callback()

    async def transact_here(self, work: Callable[[Loan], Awaitable[T]], late: list[Exception]) -> T:
        """Leaves this thread's connections open, since a TestCase has a transaction on them."""
        return await self._adapter.transact(lambda tx: work(DjangoLoan(tx, tx.connection)), late)

    async def query(self, tx: Any, sql: str, *values: object) -> Rows:
        return await self._adapter.query(tx, sql, *values)

    async def drop_spares(self) -> None:
        self._drops += 1
        if pool := self._pool():
            from .pool import ApplicationPool  # without a pool, Django may be on psycopg2

            await ApplicationPool(pool, self.runtime).drop_spares()

    def begin_callback(self) -> None:
        """An effect that failed on a connection from before an outage would need an operator."""
        for connection in connections.all():
            if connection.connection is not None:
                close_unless_usable(connection)

    def end_callback(self) -> None:
        """Closes this thread's broken and pooled connections, as Django does after a request."""
        for connection in connections.all():
            if connection.connection is None:
                continue
            if getattr(connection, "pool", None):
                connection.close()
            else:
                close_if_broken(connection)

    def _pool(self) -> Any:
        if self._alias not in connections:
            return None
        return getattr(connections[self._alias], "pool", None)
