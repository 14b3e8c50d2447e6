"""Builds a runner's parts, starts and stops them, and admits each delivery."""
import asyncio
from collections.abc import Callable
from concurrent.futures import CancelledError, Future
from contextvars import copy_context
from functools import partial

from ..database.consumer import Consumer
from ..database.driver import Driver
from ..database.fork import ForkWatch
from ..hosting.maintenance import Step
from ..hosting.service import Service, ServiceOptions
from ..hosting.startup import InboxFacts
from ..messages.events import Event
from ..messages.types import Message, has_ignored_key
from ..order.catch_up import CatchUp
from ..order.pacing import Pacing
from ..outbox.handler_outbox import HandlerOutbox
from ..runtime.tasks import start_task
from ..runtime.threads import run_blocking
from .deliveries import Deliveries, Delivery
from .finders import Finders
from .handler import Handler
from .letter_store import LetterStore
from .retention import may_have_forgotten
from .retry_loop import RetryLoop
from .shared_consumers import Occupancy
from .single_try import SingleTry, TryResult
from .slots import Slots
from .substitutes import Substitutes
from .topics import Topics
from .tries import Observe, Tries

POLL_SECONDS = 1
STEP_PAUSE_SECONDS = 0.01


class Lifecycle(Service):
    def __init__(
        self, driver: Driver, fork: ForkWatch, consumer: Consumer, options: ServiceOptions,
        handler: Callable[..., object], *, slots: int, finders: Finders,
        observe: Observe | None,
    ) -> None:
        super().__init__(driver, fork, consumer, options, is_relay=False, connections=slots + 1,
                         slots=slots)
        runtime, transactions, log = self.runtime, self._transactions, self.log
        self._finders = finders
        self._occupancy = Occupancy(handler)
        self.topics = Topics()
        self.outbox = HandlerOutbox(consumer, transactions, runtime, self._limits, self._activities,
                                    self.destinations, self.dispatcher, self.deadlines, log, slots)
        self._handler = Handler(consumer.name, handler, runtime, self.outbox)
        self._letters = letters = LetterStore(consumer, transactions, log)
        self._slots = Slots(slots, runtime.signal)
        transactions.on_standstill = self._slots.dismiss_overdue
        self._catch_up = CatchUp(slots, runtime.signal)
        pacing = Pacing(letters.count_closed, runtime.sleep)
        self._tries = tries = Tries(consumer, self._handler, runtime, transactions, letters,
                                    self.outbox, observe, log)
        self._retry_loop = RetryLoop(
            runtime, transactions, self._slots, letters, tries, self._catch_up, pacing,
            Substitutes(finders, transactions, letters, tries), self.topics, self._activities,
            self.deadlines, self._longest_try, log)
        self._deliveries = Deliveries(transactions, self._slots, letters, tries, self._catch_up,
                                      pacing, runtime.signal, self._retry_loop.wake,
                                      is_polling=options.polling)

    async def accept(self, message: Message, only_store: bool) -> None:
        delivery = self._prepare(message, only_store)
        self._deliveries.join(delivery)
        await self._deliver(delivery)

    def submit_to_thread(self, message: Message) -> Future[None]:
        """A message gets a thread only in its turn, and can be cancelled until then."""
        future: Future[None] = Future()
        context = copy_context()
        try:
            delivery = self._prepare(message, only_store=False)
        except Exception as error:
            future.set_exception(error)
            return future

        async def run() -> None:
            if not future.set_running_or_notify_cancel():
                self._deliveries.leave(delivery, CancelledError())
                return
            try:
                context.run(run_blocking, self._deliver(delivery))
            except Exception as error:
                future.set_exception(error)
            else:
                future.set_result(None)

        def on_turn() -> None:
            if (eviction := self._deliveries.eviction_of(delivery)) is None:
                self.runtime.spawn(run)
            elif future.set_running_or_notify_cancel():
                future.set_exception(eviction)

        self._deliveries.join(delivery, on_turn)
        return future

    def submit_to_task(self, message: Message) -> asyncio.Future[None]:
        loop = asyncio.get_running_loop()
        try:
            delivery = self._prepare(message, only_store=False)
        except Exception as error:
            refused: asyncio.Future[None] = loop.create_future()
            refused.set_exception(error)
            return refused

        def leave_if_cancelled(ended: asyncio.Future[None]) -> None:
            if ended.cancelled():  # perhaps before its first step, so that it could not leave
                self._deliveries.leave(delivery, asyncio.CancelledError())

        self._deliveries.join(delivery)
        task = start_task(self._deliver(delivery))
        task.add_done_callback(leave_if_cancelled)
        return task

    def _prepare(self, message: Message, only_store: bool) -> Delivery:
        self._refuse_fork()
        envelope = self._finders.envelope_of(message)
        if has_ignored_key(message) and not (self._finders.find_key and envelope.key):
            self.log.announce_once(Event.KEY_IGNORED)
        envelope.waits_until = self._waits_until()
        return Delivery(envelope, only_store)

    async def _deliver(self, delivery: Delivery) -> None:
        """For a delivery that has joined its lane."""
        try:
            if not self._is_started:
                await self._await_start(is_patient=not delivery.only_store,
                                        until=delivery.envelope.waits_until)
            await self._activities.run(partial(
                self._tries.observed, "receive" if delivery.only_store else "process",
                delivery.envelope.message, self._deliveries.run(delivery)))
        except BaseException as error:
            self._deliveries.leave(delivery, error)
            raise
        self._deliveries.leave(delivery, None)

    async def try_once(self, message: Message) -> TryResult:
        envelope = self._prepare(message, only_store=False).envelope
        return await SingleTry(self._driver, self.consumer, self._handler, envelope).run()

    async def may_have_forgotten(self, message: Message, unless_new: bool) -> bool:
        envelope = self._prepare(message, only_store=False).envelope
        await self._await_start(is_patient=True, until=envelope.waits_until)
        return await self._transactions.persist(
            partial(may_have_forgotten, self._transactions, self.consumer, envelope, unless_new),
            until=envelope.waits_until)

    async def _check_database(self) -> InboxFacts:
        inbox = await super()._check_database()
        self._letters.awaits_standby = inbox.is_portable and inbox.may_await_standby
        return inbox

    def _begin_loops(self, inbox: InboxFacts) -> None:
        self._occupancy.take((inbox.database, self.consumer.schema, self.consumer.name))
        if inbox.is_portable and inbox.has_standby and not inbox.may_await_standby:
            self.log.announce(Event.STANDBY_NOT_AWAITED)
        self._begin_loop(self._retry_loop, partial(self._retry_loop.run, POLL_SECONDS))
        self._begin_dispatcher(POLL_SECONDS)
        self._begin_maintenance()

    async def _run_in_slot(self, step: Step) -> None:
        await self._slots.acquire()
        try:
            await step()
        finally:
            self._slots.release()
        # The retry loop does not queue for a slot, so the next step must not take it back at once.
        await self.runtime.sleep(STEP_PAUSE_SECONDS)

    def _longest_try(self) -> float:
        return self._time_limit + self.dispatcher.longest_work()

    def _longest_work(self) -> tuple[float, str]:
        sends = self.destinations.can_deliver()
        return self._longest_try(), ("the options time_limit and publish_timeout" if sends
                                     else "the option time_limit")

    def _end_loops(self) -> None:
        super()._end_loops()
        self._occupancy.release()
        self._slots.close()
        self._catch_up.close()
        self._retry_loop.wake()

    def _count_abandoned(self) -> int:
        return super()._count_abandoned() + self._handler.count_abandoned()
