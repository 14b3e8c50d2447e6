"""Feeds a queue's deliveries to a runner, and resubscribes for as long as it runs."""
import asyncio
import math
from functools import partial
from typing import Any

import pika

from ..messages.errors import RunnerStopped, UnstorableMessage, UsageError
from ..messages.log import log
from ..messages.types import Message
from ..runner.interface import AnyRunner
from ..runtime.tasks import start_task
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
PRECONDITION_FAILED = 406

Delivery = tuple[Any, Any, bytes]  # its method, properties and body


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
        self._ordinary: Channel | None = None  # on which the queue has proved to be no stream

    async def run(self) -> None:
        """Runs until it is cancelled. Raises what the runner's start does, and UsageError."""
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
                    if isinstance(refusal := channel.lost.result(), UsageError):
                        raise refusal
                    self._calls.report_error(channel.error(), self._name)
                except UsageError:
                    raise
                except Exception as error:
                    self._calls.report_error(error, self._name)
                await self._connection.close()
                await asyncio.sleep(pause)
        finally:
            await finish(self._stop())

    async def _subscribe(self) -> Channel:
        self._connection, channel = Connection(), Channel()
        await self._connection.open(self._parameters)
        self._connection.pika.check_hooks()
        await channel.open(self._connection)
        stay_subscribed_until_closed(channel.pika)
        # Twice the slots, so that a slot that becomes free need not wait for the broker.
        prefetch = min(2 * self._runner.slots, MOST_PREFETCH)
        await channel.call(lambda then: channel.pika.basic_qos(0, prefetch, callback=then))
        channel.pika.add_on_cancel_callback(
            lambda _: settle(channel.lost, "the consumer was cancelled"))
        arguments = {STREAM_OFFSET: f"{math.ceil(self._reread)}s"} if self._reread else None
        await channel.call(lambda then: channel.pika.basic_consume(
            self._queue, partial(self._on_message, channel, []), arguments=arguments,
            callback=then))
        log.info("consumer %a: subscribed to %s", self._runner.consumer, self._name)
        self._calls.report_ready(self._name)
        return channel

    def _on_message(self, channel: Channel, held: list[Delivery], _pika: object, method: Any,
                    properties: Any, body: bytes) -> None:
        """held: the deliveries that wait until it is known whether the queue is a stream."""
        is_in_doubt = (STREAM_OFFSET in (properties.headers or ()) and not self._reread
                       and self._ordinary is not channel)
        if not (held or is_in_doubt):
            self._submit(channel, method, properties, body)
            return
        if not held:
            start_task(self._refuse_stream(channel, held))
        held.append((method, properties, body))

    async def _refuse_stream(self, channel: Channel, held: list[Delivery]) -> None:
        try:
            if await self._is_stream():
                raise UsageError(f"{self._name} is a stream, which skips what is published while"
                                 " the consumer is away. Set the option reread.")
        except Exception as error:
            settle(channel.lost, error)
            return
        self._ordinary = channel
        while held:
            self._submit(channel, *held.pop(0))

    async def _is_stream(self) -> bool:
        """A copy of a stream's message keeps its header, but only a stream takes the argument."""
        spare = Channel()
        try:
            await spare.open(self._connection)
            await spare.call(lambda then: spare.pika.basic_qos(0, 1, callback=then))
            await spare.call(lambda then: spare.pika.basic_consume(
                self._queue, lambda *_: None, arguments={STREAM_OFFSET: "next"}, callback=then))
        except ConnectionError:
            if getattr(spare.lost.result(), "reply_code", None) == PRECONDITION_FAILED:
                return False
            raise
        finally:
            spare.close()
        return True

    def _submit(self, channel: Channel, method: Any, properties: Any, body: bytes) -> None:
        if channel.lost.done():  # it would overtake a message that has to be delivered again
            return
        handling = self._calls.submit(Message(
            properties.message_id, body, headers=properties.headers,
            properties=incoming_properties(method, properties),
            # A stream flags nothing, not even a message that has killed the last process.
            redelivered=method.redelivered or bool(self._reread)))
        self._unsettled.add(handling)
        handling.add_done_callback(partial(self._settle, channel, method.delivery_tag))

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
