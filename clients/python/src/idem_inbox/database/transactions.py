"""Puts a time limit on each of a runner's transactions and publishes."""
from abc import abstractmethod
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import lru_cache, partial
from typing import cast

from ..inbox.transactions import Db, Rows, T, Tx
from .connection import IN_TRANSACTION
from ..messages.errors import RunnerStopped, causes
from .job import Job, Signal, current_job
from ..inbox.processing import Processing

UNWIND_SECONDS = 1  # for an abandoned job to give its connection back by itself
LAST_SECONDS = 2  # for a statement after the grace period

# A local setting ends with its transaction, and the server reports each change of this one. So a
# claim turns it on, and the client can tell without a query that the handler has not ended the
# transaction. It has no other effect, since it applies only to transactions that begin later.
# It stays off where the guard against unfinished claims demands a call of idem_finish() anyway.
MARK = "default_transaction_read_only"
SET_MARK = (f"set_config('{MARK}', (NOT current_setting('{MARK}')::bool"
            " AND nullif(current_setting('idem_inbox.require_finish', true), '')::bool IS NOT TRUE"
            " AND nullif(current_setting('idem_inbox.require_complete', true), '')::bool"
            " IS NOT TRUE)::text, true)")


def server_limits(seconds: float) -> str:
    """Returns an expression that limits this transaction, but lengthens no shorter timeout."""
    limit = f"'{round(seconds * 1000)}ms'"
    return "concat({})".format(", ".join(
        f"CASE WHEN current_setting('{name}')::interval NOT BETWEEN '1ms' AND {limit}"
        f" THEN set_config('{name}', {limit}, true) END"
        for name in ("statement_timeout", "idle_in_transaction_session_timeout")))


@lru_cache  # psycopg reuses a cursor's adapters only for the very same string
def with_settings(claim: str, limits: str) -> str:
    """Extends the claim's WHERE clause, which saves its scope."""
    return f"{claim} AND concat({limits}, {SET_MARK}) IS NOT NULL"


class Limited(Processing[Db, Tx]):
    """Each job runs in a thread or task of its own, so that its caller can stop waiting."""

    def _set_limit(self, seconds: float) -> None:
        self._time_limit = seconds
        # When the server ends a frozen process's transaction, and others may take its letters.
        self._lease = seconds + min(seconds + 1, 5)
        self._server_limits = server_limits(self._lease)
        self._jobs: set[Job] = set()
        self._is_cut_off = False

    @abstractmethod
    def _signal(self) -> Signal: ...

    @abstractmethod
    def _launch(self, job: Job) -> None:
        """Runs the job, and then sets its signal."""

    @abstractmethod
    async def _unblocked(self, call: Callable[[], None]) -> None: ...

    @abstractmethod
    async def _release(self, job: Job) -> None: ...

    async def _limited(self, seconds: float, work: Callable[[], Awaitable[T]], overdue: str) -> T:
        job = Job(work, self._signal())
        self._jobs.add(job)
        try:
            self._launch(job)
            await job.ended.wait(min(seconds, LAST_SECONDS) if self._is_cut_off else seconds)
        finally:
            self._jobs.discard(job)
            if not job.is_done:
                await self._abandon(job)
        if job.is_abandoned:
            raise (RunnerStopped() if self._is_cut_off
                   else TimeoutError(f"{overdue} within {seconds:g} seconds"))
        if job.error:
            raise job.error
        return cast(T, job.value)

    async def _abandon(self, job: Job) -> None:
        job.is_abandoned = True
        try:
            await self._unblocked(job.end_transaction)
        finally:
            if job.cancel:
                job.cancel()
        if job.connection:
            await job.ended.wait(UNWIND_SECONDS)
        if job.connection:
            with suppress(Exception):  # the connection is broken, and drivers say so
                await self._release(job)

    def _cut_off(self) -> None:
        self._is_cut_off = True
        for job in list(self._jobs):
            job.ended.set()

    async def _commit(self, work: Callable[[Tx], Awaitable[T]], late: list[Exception]) -> T:
        async def checked(tx: Tx) -> T:
            job = current_job.get()
            assert job
            job.check()
            result = await work(tx)
            job.check()
            return result

        return await self._limited(self._time_limit, partial(super()._commit, checked, late),
                                   "the transaction did not end")

    async def _own_transaction(self, work: Callable[[Tx], Awaitable[T]]) -> T:
        async def limited(tx: Tx) -> T:
            await self._query(tx, f"SELECT {self._server_limits}")
            return await work(tx)

        return await super()._own_transaction(limited)

    async def _within(self, seconds: float, call: Callable[[], Awaitable[object]]) -> None:
        if self._is_cut_off:
            raise RunnerStopped
        await self._limited(seconds, call, "no confirmation")

    async def _if_available(self, function: str, sql: str, *values: object) -> Rows:
        return await self._statement(sql, *values)

    def _is_worth_repeating(self, error: Exception) -> bool:
        # SQLAlchemy's optimistic locking.
        return super()._is_worth_repeating(error) or any(
            type(cause).__name__ == "StaleDataError" for cause in causes(error))

    def _is_marked(self, tx: Tx) -> bool:
        """Whether the transaction that set the mark is still open, and can commit."""
        job = current_job.get()
        connection = job.connection if job else None
        if connection is None:
            return False
        info = connection.info
        return bool(info.transaction_status == IN_TRANSACTION
                    and info.parameter_status(MARK) == "on")
