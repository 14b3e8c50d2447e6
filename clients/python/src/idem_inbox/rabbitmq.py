"""A RabbitMQ consumer around a runner. Needs pika."""
import asyncio
import inspect
import signal
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any

import pika

from .sources.amqp import Link, Publisher, settle
from .sources.broker_connection import broker_parameters
from .runner.asynchronous import start_task
from .messages.errors import RunnerStopped, UnstorableMessage, UsageError
from .messages.log import log
from .messages.types import Message, Outgoing
from .runner.lifecycle import RunnerCore
from .inbox.synchronous import _run
from .runner.threads import Threads

Handler = Callable[[Any, Message], object] | RunnerCore[Any, Any]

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
    if not isinstance(handler, RunnerCore):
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
                 runner: RunnerCore[Any, Any]) -> None:
        self._parameters, self._queue, self._runner = parameters, queue, runner
        self._loop = asyncio.get_running_loop()
        self._threads = Threads()
        self._publisher = Publisher(parameters, exchange)
        self._link = Link()
        self._tag: str | None = None
        self._unsettled: set[asyncio.Future[Exception | None]] = set()
        if runner._publish is None:
            runner._publish = self._publisher.publish if runner._is_async else self._publish

    async def run(self) -> None:
        try:
            await self._call(self._runner._start)
            pause = FIRST_PAUSE
            while True:
                try:
                    await self._subscribe()
                except Exception as error:
                    self._runner._causes.report("waiting for the broker", error)
                await self._link.close()
                pause = FIRST_PAUSE if self._tag else min(2 * pause, LONGEST_PAUSE)
                await asyncio.sleep(pause)
                # Each subscription may cost the prefetched messages one of their few deliveries.
                await self._call(self._runner._wait_until_ready)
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
        log.info("consumer %a: subscribed to queue %a", self._runner._consumer, self._queue)
        await asyncio.wait([link.lost])
        raise link.error()

    def _on_message(self, channel: Any, method: Any, properties: Any, body: bytes) -> None:
        message = Message(properties.message_id, body, headers=properties.headers,
                          redelivered=method.redelivered)
        handling = self._start(partial(self._runner._accept, message, only_store=False))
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
        await self._call(self._runner._stop)
        if self._unsettled:
            await asyncio.wait(self._unsettled, timeout=1)
        await asyncio.gather(self._link.close(), self._publisher.close())
        self._threads.close()

    def _publish(self, outgoing: Outgoing) -> None:
        """For a runner's threads. With a timeout of its own, so that none of them hangs."""
        asyncio.run_coroutine_threadsafe(asyncio.wait_for(
            self._publisher.publish(outgoing), self._runner._publish_timeout), self._loop).result()

    async def _call(self, work: Callable[[], Awaitable[None]]) -> None:
        if error := await self._start(work):
            raise error

    def _start(self, work: Callable[[], Awaitable[None]]) -> asyncio.Future[Exception | None]:
        """Starts one of the runner's coroutines where it belongs. The result is its error."""
        ended: asyncio.Future[Exception | None] = self._loop.create_future()

        async def run() -> Exception | None:
            try:
                await work()
            except Exception as error:
                return error
            return None

        def run_in_thread() -> None:
            error = _run(run())
            with suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(settle, ended, error)

        if self._runner._is_async:
            return start_task(run())
        self._threads.run(run_in_thread)
        return ended
