"""The runner's public methods and options. The work is done by the parts in lifecycle.py."""
import inspect
from abc import ABCMeta, abstractmethod
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from functools import cached_property
from typing import Generic, Literal, Self

from ..database.consumer import Consumer
from ..database.driver import Driver
from ..database.fork import ForkWatch
from ..database.interface import Db, Tx
from ..messages.errors import UsageError
from ..messages.events import Event
from ..messages.types import Body, Call, Message, Outgoing, Position
from ..runtime.threads import run_blocking
from .lifecycle import Lifecycle

DEFAULT_SLOTS = 10


def _check_handler(handler: Callable[..., object]) -> None:
    try:
        inspect.signature(handler, follow_wrapped=False).bind("tx", "message")
    except TypeError:
        raise UsageError("the handler must take a transaction and a message") from None
    except ValueError:  # a built-in function without a signature
        pass


def _count_slots(wanted: int | None, pool_size: int | None) -> int:
    if wanted is not None and (not isinstance(wanted, int) or wanted < 1):
        raise ValueError("slots must be a positive integer")
    # Storing, taking and sweeping need a connection while all handlers hang.
    if pool_size is not None and pool_size <= (wanted or 1):
        raise UsageError(f"the runner needs a pool of at least {(wanted or 1) + 1} connections,"
                         f" one more than its slots, but this one has {pool_size}")
    return wanted or (DEFAULT_SLOTS if pool_size is None else min(DEFAULT_SLOTS, pool_size - 1))


class AnyRunner(Generic[Db, Tx], metaclass=ABCMeta):
    """A source of messages may read consumer, slots and publish_timeout."""

    def __init__(
        self, database: Db, consumer: str, handler: Callable[[Tx, Message], object], *,
        slots: int | None = None, time_limit: float = 60, grace: float = 20,
        schema: str | None = None, fingerprint: Literal["bytes", "json", "none"] = "bytes",
        publish: Callable[[Outgoing], object] | None = None, publish_timeout: float = 30,
        observe: Callable[[Call], AbstractContextManager[object]] | None = None,
    ) -> None:
        """
        slots: how many handlers run at once; by default 10, or one less than the pool's size.
        time_limit: seconds after which a try's transaction is ended, and its message stored.
        grace: seconds for which stop() lets handlers finish.
        schema: where the inbox is; by default on the search path, or else the only one.
        The other options are those of Inbox. publish is called concurrently.
        """
        if not 0.001 <= time_limit < 1e6 or not 0 <= grace < 1e6:
            raise ValueError("time_limit must be positive, grace not negative, and both finite")
        driver = self._make_driver(database, time_limit)
        _check_handler(handler)
        if not all(each is None or callable(each) for each in (publish, observe)):
            raise UsageError("publish and observe must be callable")
        has_async_callback = any(map(inspect.iscoroutinefunction, (handler, publish)))
        if has_async_callback and not driver.runtime.is_async:
            raise UsageError("a callback defined with async def needs an AsyncRunner")
        self.slots = _count_slots(slots, driver.pool_size)
        self._lifecycle = Lifecycle(
            driver, ForkWatch(database), Consumer(consumer, schema, fingerprint), handler,
            slots=self.slots, time_limit=time_limit, grace=grace, publish=publish,
            publish_timeout=30 if publish_timeout is None else publish_timeout, observe=observe)

    # Unlike attributes or plain properties, these give way to a subclass's own of the same name.
    @cached_property
    def consumer(self) -> str:
        return self._lifecycle.consumer.name

    @cached_property
    def publish_timeout(self) -> float:
        return self._lifecycle.outbox.timeout

    def set_default_publisher(self, publish: Callable[[Outgoing], object]) -> None:
        """For a source: publishes what handlers send, unless the runner has the publish option."""
        if self._lifecycle.outbox.publish is None:
            self._lifecycle.outbox.publish = publish

    def report_source_error(self, error: Exception) -> None:
        """For a source that is waiting for its broker: logs the cause once, and then counts it."""
        self._lifecycle.log.report(Event.WAITING_FOR_BROKER, error)

    @abstractmethod
    def _make_driver(self, database: Db, time_limit: float) -> Driver:
        """Raises UsageError for a database of the wrong kind."""


class ThreadRunner(AnyRunner[Db, Tx]):
    """Any thread may call its methods. Handlers run in threads of its own."""

    def start(self) -> None:
        """Waits until a claim would work, and then starts the retry loop and the sweeper.

        Calling it again only waits, as a consumer should before it resubscribes.
        """
        run_blocking(self._lifecycle.start())

    def handle(self, message: Message) -> None:
        """Returns when the message is processed or stored. Then acknowledge it.

        Raises RunnerStopped or UnstorableMessage if it is neither.
        """
        run_blocking(self._lifecycle.accept(message, only_store=False))

    def receive(self, message: Message) -> None:
        """Stores the message for the retry loop. Raises the error if the database is away."""
        run_blocking(self._lifecycle.accept(message, only_store=True))

    def send(self, tx: Tx, cause: Message | Position, destination: str, body: Body,
             headers: Mapping[str, object] | None = None) -> str:
        """In the handler of cause: stores a message to publish after the commit. Returns its id."""
        return run_blocking(self._lifecycle.outbox.send(tx, cause, destination, body, headers))

    def stop(self) -> None:
        """Lets running handlers finish within the grace period, and ends the others."""
        run_blocking(self._lifecycle.stop())

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()


class TaskRunner(AnyRunner[Db, Tx]):
    """Its methods are those of ThreadRunner. Handlers run in tasks of their own."""

    async def start(self) -> None:
        await self._lifecycle.start()

    async def handle(self, message: Message) -> None:
        await self._lifecycle.accept(message, only_store=False)

    async def receive(self, message: Message) -> None:
        await self._lifecycle.accept(message, only_store=True)

    async def send(self, tx: Tx, cause: Message | Position, destination: str, body: Body,
                   headers: Mapping[str, object] | None = None) -> str:
        return await self._lifecycle.outbox.send(tx, cause, destination, body, headers)

    async def stop(self) -> None:
        await self._lifecycle.stop()

    async def __aenter__(self) -> Self:
        try:
            await self.start()
        except BaseException:
            await self.stop()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()
