"""An inbox's transactions, which run in the caller's thread or task, without a time limit."""
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from ..database.conflicts import repeat_conflicts
from ..database.consumer import Consumer
from ..database.fork import ForkWatch
from ..database.installation import INBOXES, named_inbox
from ..database.interface import Adapter, Rows, T
from ..database.scope import query_in_claim_scope
from ..database.time_limits import current_job
from ..messages.log import log, log_late
from ..runtime.interface import Runtime


class InboxTransactions:
    def __init__(self, consumer: Consumer, adapter: Adapter, runtime: Runtime, fork: ForkWatch,
                 functions: list[str]) -> None:
        """functions: those that the role needs."""
        self._consumer, self._schema = consumer.name, consumer.schema
        self._adapter = adapter
        self._runtime = runtime
        self._fork = fork
        self._functions = functions
        self._is_checked = False

    async def commit(self, work: Callable[[Any], Awaitable[T]], late: list[Exception]) -> T:
        if self._fork.has_inherited:  # no error, because a daemon may be its connection's only user
            self._fork.connected_pid = None
            log.warning("consumer %a: this process has inherited its connections. If another one"
                        " uses them too, work can be lost; connect after the fork.", self._consumer)
        if not self._is_checked:
            work = partial(self._check_first, work)
        return await repeat_conflicts(self._runtime, partial(self._adapter.transact, work, late))

    async def run(self, work: Callable[[Any], Awaitable[T]], is_urgent: bool = True) -> T:
        late: list[Exception] = []
        result = await self.commit(work, late)
        for error in late:
            log_late(self._consumer, error)
        return result

    run_read_committed = run  # the isolation level is the application's

    async def statement(self, sql: str, *values: object) -> Rows:
        return await self.run(lambda tx: self.query(tx, sql, *values))

    def query(self, tx: Any, sql: str, *values: object) -> Awaitable[Rows]:
        return self._adapter.query(tx, sql, *values)

    async def query_as_consumer(self, tx: Any, sql: str, *values: object) -> Rows:
        job = current_job.get()  # a runner's handler may send through an inbox
        scope = job.loan.scope if job and job.loan and job.loan.tx is tx else None
        return await query_in_claim_scope(partial(self._adapter.query, tx), self._consumer, scope,
                                          sql, *values)

    async def _check_first(self, work: Callable[[Any], Awaitable[T]], tx: Any) -> T:
        """Without an inbox, the work fails with the server's own error."""
        if inbox := named_inbox(await self.query(tx, INBOXES, self._functions), self._schema):
            inbox.require_version()
            inbox.require_grants()
            self._is_checked = True
        return await work(tx)
