"""A RabbitMQ consumer around a runner. Needs pika."""
import asyncio
import inspect
import signal
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

import pika

from .messages.errors import RunnerStopped, UnstorableMessage, UsageError
from .messages.log import log
from .messages.types import Message, Outgoing
from .runner.interface import AnyRunner, TaskRunner, ThreadRunner
from .runtime.tasks import start_task
from .runtime.threads import Threads
from .sources.amqp import Link, Publisher, settle
from .sources.broker_connection import broker_parameters

Handler = Callable[[Any, Message], object] | AnyRunner[Any, Any]

FIRST_PAUSE = 0.5
LONGEST_PAUSE = 5
MOST_PREFETCH = 65535


def consume(url: str, queue: str, handler: Handler, **options: Any) -> None:
    """Consumes the queue until SIGTERM or SIGINT, and then stops gracefully and returns.

    handler: a function, with or without async, or a runner on any driver.
    exchange: where outgoing messages are published, with the destination as the routing key.
        The default exchange delivers them to the queue of that name.

    For a function, this creates a runner on psycopg, with the remaining options and:
    database: a connection string or a pool; by default, libpq's environment variables apply.
    consumer: its name in the inbox; by default the queue's.
    """
    async def until_signal() -> None:
        consuming = start_task(consume_async(url, queue, handler, **options))
        if threading.current_thread() is threading.main_thread():
            for number in (signal.SIGTERM, signal.SIGINT):
                asyncio.get_running_loop().add_signal_handler(number, consuming.cancel)
        with suppress(asyncio.CancelledError):
            await consuming

    asyncio.run(until_signal())


async def consume_async(url: str, queue: str, handler: Handler, *, exchange: str = "",
                        **options: Any) -> None:
    """As consume(), for a program with an event loop. Cancel it to stop gracefully."""
    if not url.startswith(("amqp://", "amqps://")):
        raise ValueError("the broker's URL must begin with amqp:// or amqps://")
    if not 0 < len(queue.encode()) <= 255 or len(exchange.encode()) > 255:
        raise ValueError("queue must have 1 to 255 bytes, and exchange at most 255")
    if not isinstance(handler, AnyRunner):
        from .psycopg import AsyncRunner, Runner  # other runners work without psycopg 3

        kind = AsyncRunner if inspect.iscoroutinefunction(handler) else Runner
        handler = kind(options.pop("database", ""), options.pop("consumer", queue), handler,
                       **options)
    elif options:
        raise UsageError(f"pass {', '.join(options)} to the runner instead")
    await _Consumer(broker_parameters(url), queue, exchange, handler).run()


class _Consumer:
    """Only the event loop touches pika, so heartbeats go on whatever the runner's threads do."""

    def __init__(self, parameters: pika.URLParameters, queue: str, exchange: str,
                 runner: AnyRunner[Any, Any]) -> None:
        self._parameters, self._queue, self._runner = parameters, queue, runner
        self._loop = asyncio.get_running_loop()
        self._threads = Threads()
        self._publisher = Publisher(parameters, exchange)
        self._link = Link()
        self._tag: str | None = None
        self._unsettled: set[asyncio.Future[Exception | None]] = set()
        is_async = isinstance(runner, TaskRunner)
        # Not the subclass's methods: its handle() may be the handler, or its start() our caller.
        self._methods = TaskRunner if is_async else ThreadRunner
        runner.set_default_publisher(self._publisher.publish if is_async else self._publish)

    async def run(self) -> None:
        try:
            await self._call(self._methods.start)
            pause = FIRST_PAUSE
            while True:
                try:
                    await self._subscribe()
                except Exception as error:
                    self._runner.report_source_error(error)
                await self._link.close()
                pause = FIRST_PAUSE if self._tag else min(2 * pause, LONGEST_PAUSE)
                await asyncio.sleep(pause)
                # Each subscription may cost the prefetched messages one of their few deliveries.
                await self._call(self._methods.start)
        finally:
            stopping = start_task(self._stop())
            while not stopping.done():
                with suppress(asyncio.CancelledError):  # a second signal
                    await asyncio.shield(stopping)

    async def _subscribe(self) -> None:
        """Ends only by raising the reason why the subscription did."""
        self._link, self._tag = (link := Link()), None
        channel = (await link.open(self._parameters)).channel
        # Twice the slots, so that a slot that becomes free need not wait for the broker.
        prefetch = min(2 * self._runner.slots, MOST_PREFETCH)
        await link.call(lambda then: channel.basic_qos(prefetch_count=prefetch, callback=then))
        channel.add_on_cancel_callback(lambda _: settle(link.lost, "the consumer was cancelled"))
        subscribed = await link.call(
            lambda then: channel.basic_consume(self._queue, self._on_message, callback=then))
        self._tag = subscribed.method.consumer_tag
        log.info("consumer %a: subscribed to queue %a", self._runner.consumer, self._queue)
        await asyncio.wait([link.lost])
        raise link.error()

    def _on_message(self, channel: Any, method: Any, properties: Any, body: bytes) -> None:
        message = Message(properties.message_id, body, headers=properties.headers,
                          redelivered=method.redelivered)
        handling = self._start(self._methods.handle, message)
        self._unsettled.add(handling)
        handling.add_done_callback(partial(self._settle, channel, method.delivery_tag))

    def _settle(self, channel: Any, tag: int, handling: asyncio.Future[Exception | None]) -> None:
        self._unsettled.discard(handling)
        if handling.cancelled() or not channel.is_open:  # the broker delivers it again
            return
        if (error := handling.result()) is None:
            channel.basic_ack(tag)
        elif isinstance(error, UnstorableMessage):
            channel.basic_reject(tag, requeue=False)
        elif not isinstance(error, RunnerStopped):
            # Unacknowledged, it would take up the prefetch for good.
            settle(self._link.lost, error)

    async def _stop(self) -> None:
        if self._tag and self._link.channel.is_open and not self._link.lost.done():
            self._link.channel.basic_cancel(self._tag)
        await self._call(self._methods.stop)
        if self._unsettled:
            await asyncio.wait(self._unsettled, timeout=1)
        await asyncio.gather(self._link.close(), self._publisher.close())
        self._threads.close()

    def _publish(self, outgoing: Outgoing) -> None:
        """For a runner's threads. With a timeout of its own, so that none of them hangs."""
        asyncio.run_coroutine_threadsafe(asyncio.wait_for(
            self._publisher.publish(outgoing), self._runner.publish_timeout), self._loop).result()

    async def _call(self, method: Callable[..., Any]) -> None:
        if error := await self._start(method):
            raise error

    def _start(self, method: Callable[..., Any],
               *arguments: object) -> asyncio.Future[Exception | None]:
        """Calls one of the runner's methods in a task or a thread. The result is its error."""
        ended: asyncio.Future[Exception | None] = self._loop.create_future()

        async def run_in_task() -> Exception | None:
            try:
                await method(self._runner, *arguments)
            except Exception as error:
                return error
            return None

        def run_in_thread() -> None:
            failure = None
            try:
                method(self._runner, *arguments)
            except Exception as error:
                failure = error
            with suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(settle, ended, failure)

        if self._methods is TaskRunner:
            return start_task(run_in_task())
        self._threads.run(run_in_thread)
        return ended
