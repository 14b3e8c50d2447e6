"""The option maintain: about once a minute, calls idem_maintain() until it has nothing to do."""
import math
import threading
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

from ..database.consumer import Consumer
from ..database.time_limits import Job, TimeLimits
from ..database.transactions import Transactions
from ..messages import tracing
from ..messages.errors import RunnerStopped, sqlstate
from ..messages.events import CauseLog, Event
from ..runtime.interface import Activities, Runtime
from .due_work import RECORDING_SECONDS, RETURNING_SECONDS

INTERVAL_SECONDS = 60
INSUFFICIENT_PRIVILEGE = "42501"

Step = Callable[[], Awaitable[None]]


def _is_denied(error: Exception) -> bool:
    return (sqlstate(error) == INSUFFICIENT_PRIVILEGE
            and "idem_maintain" in str(error).partition("\n")[0])


class Maintenance:
    """A failed step is only logged, since claims and publishing may still work.

    in_slot runs a step. Each step waits for a slot again, so that deliveries get their turn.
    """

    def __init__(self, consumer: Consumer, transactions: Transactions, runtime: Runtime,
                 activities: Activities, limits: TimeLimits, log: CauseLog, *, time_limit: float,
                 in_slot: Callable[[Step], Awaitable[None]]) -> None:
        self._consumer = consumer
        self._transactions = transactions
        self._runtime = runtime
        self._activities = activities
        self._limits = limits
        self._log = log
        self._needed_seconds = time_limit + RECORDING_SECONDS
        self._in_slot = in_slot
        self._due_at = -math.inf
        self._is_running = threading.Lock()  # calls of run_due() may overlap
        self._woken = runtime.signal()

    def wake(self) -> None:
        self._woken.set()

    async def run(self) -> None:
        """The loop of a runner or relay that polls."""
        while not self._transactions.is_stopping:
            await self._take_due_steps(math.inf)
            await self._woken.wait(max(0, self._due_at - time.monotonic()))

    async def run_within(self, began: float, seconds: float) -> None:
        """For run_due(). If its time ends between two steps, the next call goes on."""
        end = began + seconds
        if seconds <= self._needed_seconds:  # which a relay's due work does not need
            self._log.announce_once(Event.NO_TIME_TO_MAINTAIN)
        if not self._may_begin(end):
            return
        job, ended = Job(), self._runtime.signal()
        steps = partial(self._activities.run, partial(self._take_due_steps, end))
        self._runtime.launch(partial(job.run, steps), ended, is_transaction=False)
        with suppress(RunnerStopped):
            await self._limits.wait(job, ended, end - RETURNING_SECONDS - time.monotonic())

    def _may_begin(self, end: float) -> bool:
        return (self._due_at <= time.monotonic() < end - self._needed_seconds
                and not self._transactions.is_stopping)

    async def _take_due_steps(self, end: float) -> None:
        if not self._is_running.acquire(blocking=False):
            return
        try:
            with suppress(RunnerStopped):
                while self._may_begin(end):
                    await self._in_slot(partial(self._take_step, end))
        finally:
            self._is_running.release()

    async def _take_step(self, end: float) -> None:
        if not self._may_begin(end):  # the wait for a slot has taken the time
            return
        try:
            with tracing.unsampled():
                [[result]] = await self._transactions.run_read_committed(
                    lambda tx: self._transactions.query(tx, self._consumer.sql.maintain))
            if result not in ("nothing", "waiting"):
                return
        except RunnerStopped:
            raise
        except Exception as error:
            if _is_denied(error):
                self._log.announce_once(Event.MAINTENANCE_DENIED)
            else:
                self._log.report(Event.MAINTENANCE_FAILED, error)
        self._due_at = time.monotonic() + INTERVAL_SECONDS
