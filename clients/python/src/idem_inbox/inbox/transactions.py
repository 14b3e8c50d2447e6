"""An inbox's transactions, which run in the caller's thread or task, without a time limit."""
import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from ..database.conflicts import repeat_conflicts
from ..database.fork import ForkWatch
from ..database.interface import Adapter, Rows, T
from ..database.scope import query_in_claim_scope
from ..database.time_limits import current_job
from ..messages.error_text import describe
from ..messages.errors import UNAVAILABLE, sqlstate
from ..messages.log import log, log_late
from ..runtime.interface import Runtime

RECHECK_SECONDS = 60
# The functions that are new in 1.3 or later, and what happens without them.
WITHOUT = {
    "idem_fail": "dead letters are parked at once",
    "idem_retry_next": "dead letters are not retried",
    "idem_unsent_ready": "a stream's messages may be published out of order",
    "idem_unsent_take": "the sweeper publishes inside a transaction, and can be blocked",
    "idem_unsent_fail": "failures to publish are not recorded",
    "idem_send": "a body of None is sent as an empty one",
    "idem_receive": "a message that gets the verdict retry is kept only by the broker",
}


class InboxTransactions:
    def __init__(self, consumer: str, adapter: Adapter, runtime: Runtime, fork: ForkWatch) -> None:
        self._consumer = consumer
        self._adapter = adapter
        self._runtime = runtime
        self._fork = fork
        self._unavailable_until: dict[str, float] = {}

    async def commit(self, work: Callable[[Any], Awaitable[T]], late: list[Exception]) -> T:
        if self._fork.has_inherited:  # no error, because a daemon may be its connection's only user
            self._fork.connected_pid = None
            log.warning("consumer %a: this process has inherited its connections. If another one"
                        " uses them too, work can be lost; connect after the fork.", self._consumer)
        return await repeat_conflicts(self._runtime, partial(self._adapter.transact, work, late))

    async def run(self, work: Callable[[Any], Awaitable[T]]) -> T:
        late: list[Exception] = []
        result = await self.commit(work, late)
        for error in late:
            log_late(self._consumer, error)
        return result

    async def statement(self, sql: str, *values: object) -> Rows:
        return await self.run(lambda tx: self.query(tx, sql, *values))

    def query(self, tx: Any, sql: str, *values: object) -> Awaitable[Rows]:
        return self._adapter.query(tx, sql, *values)

    async def query_as_consumer(self, tx: Any, sql: str, *values: object) -> Rows:
        job = current_job.get()  # a runner's handler may send through an inbox
        scope = job.loan.scope if job and job.loan and job.loan.tx is tx else None
        return await query_in_claim_scope(partial(self._adapter.query, tx), self._consumer, scope,
                                          sql, *values)

    async def if_available(self, function: str, sql: str, *values: object) -> Rows | None:
        if time.monotonic() < self._unavailable_until.get(function, 0):
            return None
        try:
            return await self.statement(sql, *values)
        except Exception as error:
            if sqlstate(error) not in UNAVAILABLE:
                raise
            self.do_without(function, describe(error))
        return None

    def do_without(self, function: str, why: str) -> None:
        if function not in self._unavailable_until:
            version = "1.4" if function == "idem_receive" else "1.3"
            log.warning("consumer %a: %s() of version %s is unavailable (%s), so %s. If the inbox "
                        "is in another schema, pass it as schema=...; otherwise update it to %s "
                        "and repeat idem_grant() for this role.",
                        self._consumer, function, version, why, WITHOUT[function], version)
        self._unavailable_until[function] = time.monotonic() + RECHECK_SECONDS
