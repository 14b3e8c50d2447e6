"""Builds a runner's parts, starts and stops them, and admits each delivery."""
from collections.abc import Callable
from contextlib import AbstractContextManager
from functools import partial
from typing import Any

from ..database.consumer import Consumer
from ..database.driver import Driver
from ..database.fork import ForkWatch
from ..hosting import rivals
from ..hosting.service import Service, ServiceOptions
from ..hosting.startup import InboxFacts
from ..messages.events import Event
from ..messages.types import Call, Message, has_ignored_key
from ..order.catch_up import CatchUp
from .deliveries import Deliveries, Delivery
from .finders import Finders
from .handler import Handler
from .letter_store import LetterStore
from .observer import Observer
from .retry_loop import RetryLoop
from .single_try import SingleTry, TryResult
from .slots import Slots
from .substitutes import Substitutes
from .tries import Tries

POLL_SECONDS = 1


class Lifecycle(Service):
    def __init__(
        self, driver: Driver, fork: ForkWatch, consumer: Consumer, options: ServiceOptions,
        handler: Callable[[Any, Message], object], *, slots: int, finders: Finders,
        observe: Callable[[Call], AbstractContextManager[object]] | None,
    ) -> None:
        super().__init__(driver, fork, consumer, options, connections=slots + 1, stuck_at=slots)
        runtime, transactions, log = self.runtime, self._transactions, self.log
        self._finders = finders
        self.needs_keys = finders.find_key is not None
        self._handler = Handler(consumer.name, handler, runtime, self.outbox, log)
        self._letters = letters = LetterStore(consumer, transactions, log)
        self._slots = Slots(slots, runtime.signal)
        self._catch_up = CatchUp(slots, runtime.signal)
        self._observer = Observer(consumer.name, observe, log)
        tries = Tries(consumer, self._handler, runtime, transactions, letters, self.outbox, log)
        self._retry_loop = RetryLoop(
            runtime, self._slots, letters, tries, self._catch_up,
            Substitutes(finders, transactions, letters, tries), self._activities, self._observer,
            log)
        self.deliveries = Deliveries(transactions, self._slots, letters, tries, self._catch_up,
                                     runtime.signal, self._retry_loop.wake)

    async def accept(self, message: Message, only_store: bool) -> None:
        delivery = self.prepare(message, only_store)
        self.deliveries.join(delivery)
        await self.deliver(delivery)

    def prepare(self, message: Message, only_store: bool) -> Delivery:
        self._refuse_fork()
        envelope = self._finders.envelope_of(message)
        if has_ignored_key(message) and not (self._finders.find_key and envelope.key):
            self.log.announce_once(Event.KEY_IGNORED)
        return Delivery(envelope, only_store)

    async def deliver(self, delivery: Delivery) -> None:
        """For a delivery that has joined its lane."""
        try:
            if not self._is_started:
                await self._await_start(is_patient=not delivery.only_store)
            await self._activities.run(lambda: self._observer.enclose(
                "receive" if delivery.only_store else "process", delivery.envelope.message,
                self.deliveries.run(delivery)))
        except BaseException as error:
            self.deliveries.leave(delivery, error)
            raise
        self.deliveries.leave(delivery, None)

    async def try_once(self, message: Message) -> TryResult:
        envelope = self.prepare(message, only_store=False).envelope
        return await SingleTry(self._driver, self.consumer, self._handler, envelope).run()

    async def _check_database(self) -> InboxFacts:
        inbox = await super()._check_database()
        self._letters.has_keys = inbox.has_keys
        self._letters.awaits_standby = inbox.is_portable and inbox.may_await_standby
        if self.needs_keys:
            self._letters.require_keys()
        return inbox

    def _begin_loops(self, inbox: InboxFacts) -> None:
        if inbox.is_portable and inbox.has_standby and not inbox.may_await_standby:
            self.log.announce(Event.STANDBY_NOT_AWAITED)
        address = (inbox.database, self.consumer.schema, self.consumer.name)
        # The same method of two instances counts as one handler.
        function = getattr(self._handler.function, "__func__", self._handler.function)
        if rivals.add(self, rivals.Entry(address, function)):
            self.log.announce(Event.SHARED_CONSUMER)
        self._activities.spawn(partial(self._retry_loop.run, POLL_SECONDS))
        self._activities.spawn(partial(self._repeat, self._sweep, POLL_SECONDS))

    def _end_loops(self) -> None:
        super()._end_loops()
        rivals.remove(self)
        self._slots.close()
        self._catch_up.close()
        self._retry_loop.wake()

    def _count_abandoned(self) -> int:
        return super()._count_abandoned() + self._handler.count_abandoned()

    async def _sweep(self) -> None:
        # A younger outgoing message may still be on its way from its own slot.
        older_than = 2 * self.outbox.timeout
        if self._effects.by_name:
            await self._overlapping_sweep.run(older_than)
        elif self.outbox.publish:
            await self.outbox.sweep(older_than)
