"""Feeds a queue's deliveries to a runner, and resubscribes for as long as it runs."""
import asyncio
import math
from functools import partial
from typing import Any

import pika

from ..messages.errors import RunnerStopped, UnstorableMessage
from ..messages.log import log
from ..messages.types import Message
from ..runner.interface import AnyRunner
from .amqp import Channel, Connection, settle
from .amqp_properties import incoming_properties
from .amqp_publisher import Publisher
from .hosting import Calls, finish
from .pika_internals import stay_subscribed_until_closed

FIRST_PAUSE = 0.5
LONGEST_PAUSE = 5
MOST_PREFETCH = 65535
# The argument that says where to begin in a stream, and a header of all its deliveries.
STREAM_OFFSET = "x-stream-offset"


class QueueConsumer:
    """Only the event loop touches pika, so heartbeats go on whatever the runner's threads do."""

    def __init__(self, parameters: pika.URLParameters, queue: str, runner: AnyRunner[Any, Any], *,
                 exchange: str, mandatory: bool, reread: float | None) -> None:
        self._parameters, self._queue, self._runner = parameters, queue, runner
        self._reread = reread
        self._name = f"queue {queue!a}"
        self._calls = Calls(runner)
        self._publisher = Publisher(parameters, exchange, mandatory, self._calls)
        self._connection = Connection()
        self._unsettled: set[asyncio.Future[None]] = set()
        self._has_warned_of_stream = False

    async def run(self) -> None:
        """Runs until it is cancelled. Raises only what the runner's start does."""
        self._calls.publish_with(self._publisher)
        self._calls.report_waiting(self._name)
        pause = FIRST_PAUSE
        try:
            while True:
                # Each subscription may cost the prefetched messages one of their few deliveries.
                await self._calls.start()
                pause = min(2 * pause, LONGEST_PAUSE)
                try:
                    channel = await self._subscribe()
                    pause = FIRST_PAUSE
                    await asyncio.wait([channel.lost])
                    self._calls.report_error(channel.error(), self._name)
                except Exception as error:
                    self._calls.report_error(error, self._name)
                await self._connection.close()
                await asyncio.sleep(pause)
        finally:
            await finish(self._stop())

    async def _subscribe(self) -> Channel:
        self._connection, channel = Connection(), Channel()
        await self._connection.open(self._parameters)
        await channel.open(self._connection)
        stay_subscribed_until_closed(channel.pika)
        # Twice the slots, so that a slot that becomes free need not wait for the broker.
        prefetch = min(2 * self._runner.slots, MOST_PREFETCH)
        await channel.call(lambda then: channel.pika.basic_qos(0, prefetch, callback=then))
        channel.pika.add_on_cancel_callback(
            lambda _: settle(channel.lost, "the consumer was cancelled"))
        arguments = {STREAM_OFFSET: f"{math.ceil(self._reread)}s"} if self._reread else None
        await channel.call(lambda then: channel.pika.basic_consume(
            self._queue, partial(self._on_message, channel), arguments=arguments, callback=then))
        log.info("consumer %a: subscribed to %s", self._runner.consumer, self._name)
        self._calls.report_ready(self._name)
        return channel

    def _on_message(self, channel: Channel, _pika: object, method: Any, properties: Any,
                    body: bytes) -> None:
        if channel.lost.done():  # it would overtake a message that has to be delivered again
            return
        if not self._reread and STREAM_OFFSET in (properties.headers or ()):
            self._warn_of_stream()
        handling = self._calls.submit(Message(
            properties.message_id, body, headers=properties.headers,
            properties=incoming_properties(method, properties),
            # A stream flags nothing, not even a message that has killed the last process.
            redelivered=method.redelivered or bool(self._reread)))
        self._unsettled.add(handling)
        handling.add_done_callback(partial(self._settle, channel, method.delivery_tag))

    def _warn_of_stream(self) -> None:
        if not self._has_warned_of_stream:
            self._has_warned_of_stream = True
            log.error("consumer %a: %s seems to be a stream, which skips what is published while"
                      " the consumer is away. Set the option reread.",
                      self._runner.consumer, self._name)

    def _settle(self, channel: Channel, tag: int, handling: asyncio.Future[None]) -> None:
        self._unsettled.discard(handling)
        error = RunnerStopped() if handling.cancelled() else handling.exception()
        if isinstance(error, RunnerStopped) or not channel.pika.is_open:
            return  # the broker delivers it again
        if error and not isinstance(error, UnstorableMessage):
            settle(channel.lost, error)  # unacknowledged, it would take up the prefetch for good
        elif error and not self._reread:  # a stream takes no rejections
            channel.pika.basic_reject(tag, requeue=False)
        else:
            channel.pika.basic_ack(tag)

    async def _stop(self) -> None:
        """Stays subscribed to the end, so that no standby is activated while a handler runs."""
        await self._calls.stop()
        if self._unsettled:
            await asyncio.wait(self._unsettled, timeout=1)
        await asyncio.gather(self._connection.close(), self._publisher.close())
