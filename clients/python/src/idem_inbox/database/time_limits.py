"""Runs each transaction or publish in a thread or task of its own, so that it can be abandoned."""
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import ContextVar
from functools import partial
from typing import Any

from ..messages.errors import READ_ONLY, RunnerStopped, classify, sqlstate
from ..runtime.interface import Signal
from .driver import Disconnector, Driver, Loan

UNWIND_SECONDS = 1  # for an abandoned job to give its connection back by itself
LAST_SECONDS = 2  # for a statement after the grace period


class Job:
    loan: Loan | None = None
    canceller: Disconnector  # of the loan's connection
    value: Any = None
    error: Exception | None = None
    has_sent = has_sent_keyed = False  # a message without an ordering key, and one with it
    has_handler = has_reached_commit = is_abandoned = is_done = False

    async def run(self, work: Callable[[], Awaitable[object]]) -> bool:
        """Returns whether it ended in time. It has a context of its own."""
        current_job.set(self)
        try:
            self.value = await work()
        except Exception as error:
            self.error = error
        except (KeyboardInterrupt, GeneratorExit):
            raise
        except BaseException as error:  # such as a handler's SystemExit or CancelledError
            self.error = RuntimeError(f"ended by {type(error).__name__}")
            self.error.__cause__ = error
        self.is_done = True
        return not self.is_abandoned

    def has_lost_connection(self, error: Exception) -> bool:
        """Whether it failed in time, because its connection was closed or read-only.

        A handler's error may come from another database, so the error alone does not tell.
        """
        if self.is_abandoned:
            return False
        if self.loan is None:  # SQLAlchemy says so if one of the application's hooks has noticed
            return bool(getattr(error, "connection_invalidated", False))
        if self.loan.is_closed() and classify(error) == "disconnected":
            return True
        # SQLAlchemy also closes a healthy connection, if a handler cancels its query.
        return self.loan.is_condemned and (not self.has_handler or sqlstate(error) == READ_ONLY)

    def check(self) -> None:
        if self.is_abandoned:
            raise TimeoutError("the runner has abandoned this transaction")


current_job: ContextVar[Job | None] = ContextVar("idem_inbox.job", default=None)


class TimeLimits:
    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._runtime = driver.runtime
        self._waiting: set[Signal] = set()
        self.is_cut_off = False

    async def run(self, job: Job, work: Callable[[], Awaitable[object]], seconds: float,
                  is_transaction: bool) -> bool:
        """Returns False if it was abandoned, even if it then succeeded.

        That matters for COMMIT, which reports success when its wait for a standby is cancelled.
        """
        ended, cancel = self._runtime.signal(), None
        self._waiting.add(ended)
        try:
            cancel = self._runtime.launch(partial(job.run, work), ended, is_transaction)
            await ended.wait(min(seconds, LAST_SECONDS) if self.is_cut_off else seconds)
        finally:
            self._waiting.discard(ended)
            if not job.is_done:
                await self._abandon(job, ended, cancel)
        if job.is_abandoned:
            if self.is_cut_off:
                raise RunnerStopped
            return False
        if job.error:
            raise job.error
        return True

    async def wait(self, job: Job, ended: Signal, seconds: float) -> bool:
        """Waits for a job that goes on afterwards. Returns whether it is done."""
        self._waiting.add(ended)
        try:
            if not self.is_cut_off:
                await ended.wait(seconds)
        finally:
            self._waiting.discard(ended)
        if self.is_cut_off and not job.is_done:
            raise RunnerStopped
        return job.is_done

    async def callback(self, call: Callable[[], Awaitable[object]]) -> object:
        """Runs the application's code outside a transaction."""
        try:
            self._driver.begin_callback()
            return await call()
        finally:
            self._driver.end_callback()

    def cut_off(self) -> None:
        """Abandons all jobs, at the end of the grace period."""
        self.is_cut_off = True
        for ended in list(self._waiting):
            ended.set()

    async def _abandon(self, job: Job, ended: Signal, cancel: Callable[[], object] | None) -> None:
        job.is_abandoned = True
        if loan := job.loan:
            loan.is_condemned = True
        try:
            if loan and loan.is_held():
                await job.canceller.disconnect(loan.connection, self._runtime)
        finally:
            if cancel:
                cancel()
        if loan and loan.is_held():
            await ended.wait(UNWIND_SECONDS)
        if loan and loan.is_held():
            with suppress(Exception):  # the connection is broken, and drivers say so
                await loan.discard()
