"""Builds a runner's parts, starts and stops them, and routes each delivery."""
import os
from collections.abc import Callable
from contextlib import AbstractContextManager
from functools import partial
from typing import Any

from ..database.consumer import Consumer
from ..database.driver import Driver
from ..database.fork import ForkWatch
from ..database.time_limits import TimeLimits
from ..database.transactions import Transactions
from ..messages.envelope import Envelope
from ..messages.errors import RunnerStopped, UsageError
from ..messages.events import CauseLog, Event
from ..messages.types import Call, Message, Outgoing, Result
from ..outbox.outbox import Outbox
from . import startup
from .activities import Activities
from .letter_store import LetterStore
from .observer import Observer
from .retry_loop import RetryLoop
from .slots import Slots
from .tries import Tries

POLL_SECONDS = 1
CUT_OFF_SECONDS = 5  # after the grace period, to end transactions and hand letters back


class Lifecycle:
    def __init__(
        self, driver: Driver, fork: ForkWatch, consumer: Consumer,
        handler: Callable[[Any, Message], object], *, slots: int, time_limit: float, grace: float,
        publish: Callable[[Outgoing], object] | None, publish_timeout: float,
        observe: Callable[[Call], AbstractContextManager[object]] | None,
    ) -> None:
        runtime = driver.runtime
        self._driver = driver
        self._fork = fork
        self.consumer = consumer
        self._grace = grace
        # A younger outgoing message may still be on its way from its own slot.
        self._sweep_after = 2 * publish_timeout
        self._is_started = False
        self._stop_requested = runtime.signal()

        self.log = CauseLog(consumer.name)
        self._limits = TimeLimits(driver)
        self._transactions = Transactions(consumer.name, driver, self._limits, self.log,
                                          connections=slots + 1, time_limit=time_limit)
        self._letters = LetterStore(consumer, self._transactions, self.log)
        self.outbox = Outbox(consumer, self._transactions, runtime, publish, publish_timeout,
                             self._limits.publish)
        self._slots = Slots(slots, runtime.signal)
        self._tries = Tries(consumer, handler, runtime, self._transactions, self._letters,
                            self.outbox, self.log)
        self._activities = Activities(runtime)
        self._observer = Observer(consumer.name, observe, self.log)
        self._retry_loop = RetryLoop(runtime, self._slots, self._letters, self._tries,
                                     self._activities, self._observer, self.log)

    async def start(self) -> None:
        self._refuse_fork()
        self._fork.connected_pid = os.getpid()
        self._refuse_if_stopping()
        await self._transactions.persist(self._check_database)
        self._refuse_if_stopping()
        if not self._is_started:
            self._is_started = True
            self._activities.spawn(partial(self._retry_loop.run, POLL_SECONDS))
            self._activities.spawn(self._sweep_loop)

    async def accept(self, message: Message, only_store: bool) -> None:
        if not isinstance(message, Message):
            raise UsageError(f"pass a Message, not {type(message).__name__}")
        if not (self._is_started or self._transactions.is_stopping):
            raise UsageError("start the runner first")
        self._refuse_fork()
        envelope = Envelope.of(message)
        await self._activities.run(lambda: self._observer.enclose(
            "receive" if only_store else "process", message, self._deliver(envelope, only_store)))

    async def stop(self) -> None:
        if self._fork.has_inherited:  # as from an inherited atexit hook
            return
        self._transactions.is_stopping = self.outbox.is_stopping = True
        self._slots.close()
        self._retry_loop.wake()
        self._stop_requested.set()
        await self._activities.wait_until_idle(self._grace)
        self._limits.cut_off()
        await self._activities.wait_until_idle(CUT_OFF_SECONDS)
        self.log.flush(everything=True)
        self._driver.close()

    def _refuse_fork(self) -> None:
        """A child lacks the runner's threads, and would mix its transactions with the parent's."""
        if self._fork.has_inherited:
            raise UsageError("open the pool and start the runner after the fork")

    def _refuse_if_stopping(self) -> None:
        if self._transactions.is_stopping:
            raise RunnerStopped

    async def _check_database(self) -> None:
        transactions, consumer = self._transactions, self.consumer
        self.log.flush()
        if not self._is_started:
            consumer.use_schema(await startup.find_schema(transactions, consumer.schema))
        await startup.probe(transactions, consumer)
        self._letters.is_portable = await startup.is_portable(transactions, consumer)
        if self._letters.is_portable:
            await startup.register(transactions, consumer)

    async def _deliver(self, envelope: Envelope, only_store: bool) -> Result:
        # A redelivered message may be what killed the last process. Stored, its tries are counted.
        if only_store or envelope.message.redelivered:
            self._refuse_if_stopping()
            store = partial(self._letters.receive, envelope)
            if result := await (store() if only_store else self._transactions.persist(store)):
                if result.outcome == "received":
                    self._retry_loop.wake()
                elif not only_store:
                    await self._tries.publish_sent(envelope.message)
                return result
        await self._slots.acquire()
        try:
            return await self._tries.run(envelope)
        finally:
            self._slots.release()

    async def _sweep_loop(self) -> None:
        while not self._transactions.is_stopping:
            self.log.flush()
            if self.outbox.publish:
                with self.log.catching(Event.SWEEPING_FAILED):
                    await self.outbox.sweep(self._sweep_after)
            await self._stop_requested.wait(POLL_SECONDS)
