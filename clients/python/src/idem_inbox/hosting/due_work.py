"""Runs the loops of a runner or relay that does not poll, for the length of a call of run_due().

A loop takes work only while some call has time for all of it, and returns once that work has
ended. Take run_due(30) with a time_limit of 10 and a publish_timeout of 5: tries begin in the first
12 seconds, publishes and effects in the first 22, and the last 3 are for recording their results.
"""
import threading
import time
from collections.abc import Awaitable, Callable
from contextvars import Context
from functools import partial
from typing import Protocol, cast

from ..database.time_limits import Job, TimeLimits
from ..database.transactions import Transactions
from ..messages.errors import DatabaseUnavailable
from ..outbox.due_check import DueCheck
from ..runtime.deadlines import Deadlines
from ..runtime.interface import Activities, Runtime

RECORDING_SECONDS = 3
CHECK_SECONDS = 0.01
RETURNING_SECONDS = 0.1
NO_ANSWER = "it has not answered"

Run = Callable[[], Awaitable[None]]


class Loop(Protocol):
    drained_at: float  # when its last take began that found nothing, while nothing was running
    taken_at: float  # when its last take began that found something

    def longest_work(self) -> float:
        """For how many seconds it waits for a message that it has begun."""

    def wake(self) -> None: ...


class DueWork:
    """Calls that overlap share the loops."""

    def __init__(self, runtime: Runtime, activities: Activities, transactions: Transactions,
                 deadlines: Deadlines, limits: TimeLimits, due_check: DueCheck,
                 context: Callable[[], Context]) -> None:
        """context: makes one for a loop, which must not see the variables of run_due()'s caller."""
        self._context = context
        self._runtime = runtime
        self._activities = activities
        self._transactions = transactions
        self._deadlines = deadlines
        self._limits = limits
        self._due_check = due_check
        self._loops: dict[Loop, Run] = {}
        self._lock = threading.Lock()
        self._running: set[Loop] = set()
        self._calls: set[object] = set()

    def add(self, loop: Loop, run: Run) -> None:
        """They are drained in this order, so a loop comes before one that it makes work for."""
        self._loops[loop] = run

    async def run(self, end: float) -> bool:
        """Returns by the end, and tells whether nothing more can be taken.

        The loops may have overlooked something, or have run out of time with nothing left. So the
        database has the last word, unless it cannot tell.
        """
        began, outages = time.monotonic(), self._transactions.outages
        self._calls.add(call := object())
        try:
            while await self._drain_all(end):
                if not await self._has_due(end):
                    return True
            if reason := outages.reason():
                raise DatabaseUnavailable(reason)
            if self._running and self._transactions.succeeded_at < began:
                raise DatabaseUnavailable(NO_ANSWER)
            return not self._running and await self._has_due(end) is False
        finally:
            self._calls.discard(call)
            if not self._calls:  # no poll would notice the end of an outage
                outages.forget_polls()

    async def _has_due(self, end: float) -> bool | None:
        seconds = end - RETURNING_SECONDS - time.monotonic()
        if seconds <= 0:
            return None
        job, ended = Job(), self._runtime.signal()
        ask = partial(self._due_check.has_due, with_letters=len(self._loops) > 1)
        self._runtime.launch(partial(job.run, ask), ended, is_transaction=False)
        await self._limits.wait(job, ended, seconds)
        return cast(bool | None, job.value)

    async def _drain_all(self, end: float) -> bool:
        """A drained loop goes on polling. What it takes then may lead to more work, such as the
        next message of a key, which another process has left to this one. So that starts over.
        """
        while True:
            drained = await self._drain_each(end)
            if len(drained) < len(self._loops):
                return False
            if all(loop.taken_at < drained_at for loop, drained_at in drained.items()):
                return True

    async def _drain_each(self, end: float) -> dict[Loop, float]:
        """Returns the loops that have found nothing, and when they did."""
        deadline = end - RECORDING_SECONDS
        try:
            with self._deadlines.until(deadline):
                drained = {loop: loop.drained_at for loop in self._loops
                           if await self._drain(loop, end)}
        finally:
            for loop in self._loops:
                loop.wake()
        # A loop may have taken more meanwhile. A call with a later deadline waits for that instead.
        while self._running and self._deadlines.latest() < deadline and await self._pause(end):
            pass
        return drained

    async def _drain(self, loop: Loop, end: float) -> bool:
        began, last_take = time.monotonic(), end - RECORDING_SECONDS - loop.longest_work()
        loop.wake()
        while loop.drained_at < began:
            self._transactions.refuse_if_stopping()
            self._start_loops()
            if not await self._pause(end if loop in self._running else last_take):
                break
        return loop.drained_at >= began

    def _start_loops(self) -> None:
        with self._lock:
            for loop in self._loops:
                if loop not in self._running and self._deadlines.allow(loop.longest_work()):
                    self._running.add(loop)
                    self._context().run(self._activities.spawn, partial(self._run_loop, loop))

    async def _run_loop(self, loop: Loop) -> None:
        try:
            await self._loops[loop]()
        finally:
            self._running.discard(loop)

    async def _pause(self, end: float) -> bool:
        """Returns False, at once, if it might not be over before the end."""
        if time.monotonic() + 2 * CHECK_SECONDS >= end:
            return False
        await self._runtime.sleep(CHECK_SECONDS)
        return True
