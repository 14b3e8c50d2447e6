"""Publishes to RabbitMQ with confirmations.

It has a connection of its own, because a broker that is short of memory or disk stops reading from
publishers, and would then not see acknowledgments either. Each message in flight has a channel to
itself, because the broker closes a channel to refuse a message.
"""
import asyncio
import struct
import time
from collections.abc import Callable
from contextlib import suppress

import pika
from pika.exceptions import ChannelClosedByBroker, ShortStringTooLong, UnsupportedAMQPFieldException

from ..messages.errors import InvalidMessage, RunnerStopped
from ..messages.types import Outgoing
from ..runtime.tasks import start_task
from .amqp import Channel, Connection, settle
from .amqp_headers import HEADER_FRAME
from .amqp_properties import outgoing_properties
from .hosting import Calls

SOURCE = "RabbitMQ publisher"
WATCH_SECONDS = 1
HANDSHAKE_SECONDS = 3
# A short block is waited out. During a longer one publishing fails at once, to free the slots.
BLOCK_SECONDS = 5
# Before version 4.2, RabbitMQ delivers a mandatory message to such a name, and also returns it.
DIRECT_REPLY = "amq.rabbitmq.reply-to."


class BrokerBlocked(ConnectionError):
    pass


class Refused(ConnectionError):
    pass


class Unroutable(ConnectionError):
    pass


class ConfirmChannel(Channel):
    """Publishes one message at a time."""

    _on_confirm: Callable[[object], None]
    _is_returned = False

    async def open(self, connection: Connection) -> None:
        await super().open(connection)
        self.pika.add_on_return_callback(self._on_return)
        await self.call(lambda then: self.pika.confirm_delivery(
            lambda frame: self._on_confirm(frame.method), then))

    async def publish(self, exchange: str, outgoing: Outgoing) -> ConnectionError | None:
        """Returns why the broker has not taken it. If this raises, close the channel."""
        def send(answer: Callable[[object], None]) -> None:
            properties = outgoing_properties(outgoing)
            size = HEADER_FRAME.size + sum(map(len, properties.encode()))
            if size >= self.pika.connection.params.frame_max:  # it would cost the whole connection
                raise InvalidMessage("the headers do not fit into an AMQP frame")
            self._on_confirm, self._is_returned = answer, False
            is_reply = not exchange and outgoing.destination.startswith(DIRECT_REPLY)
            self.pika.basic_publish(exchange, outgoing.destination, outgoing.body or b"",
                                    properties, mandatory=not is_reply)

        try:
            confirmation = await self.call(send)
        except (ShortStringTooLong, UnsupportedAMQPFieldException, struct.error) as error:
            raise InvalidMessage(
                "pika cannot encode the destination or a header or property") from error
        except ConnectionError:
            reason = self.lost.result()
            if (isinstance(reason, ChannelClosedByBroker)
                    and reason.reply_code == pika.spec.PRECONDITION_FAILED):
                raise InvalidMessage(reason.reply_text) from None
            raise
        if isinstance(confirmation, pika.spec.Basic.Nack):
            return Refused(f"RabbitMQ has refused a message to {outgoing.destination!r}")
        if self._is_returned:
            return Unroutable(f"RabbitMQ has no queue for a message to {outgoing.destination!r};"
                              " bind one, or turn the option mandatory off to drop such messages")
        return None

    def _on_return(self, *_: object) -> None:
        """An unroutable message is confirmed too, but only after this."""
        self._is_returned = True


class Publisher:
    concurrency = 100

    def __init__(self, parameters: pika.URLParameters, exchange: str, mandatory: bool,
                 owner: Calls) -> None:
        self._parameters, self._exchange, self._owner = parameters, exchange, owner
        self._mandatory = mandatory
        self.dropped = 0
        self._is_away = False
        self._connection = Connection()
        self._connecting: asyncio.Future[None] | None = None
        self._watching: asyncio.Future[None] | None = None
        self._idle: list[ConfirmChannel] = []
        self._busy: set[ConfirmChannel] = set()
        self._is_closed = False

    def connect_early(self) -> None:
        """Otherwise the first message does, since many consumers never send."""
        self._is_away = True
        self._owner.report_waiting(SOURCE)
        self._watching = start_task(self._watch())

    def is_connected(self) -> bool:
        return not self._is_away

    async def publish(self, outgoing: Outgoing) -> None:
        if self._is_closed:
            raise RunnerStopped
        self._watching = self._watching or start_task(self._watch())
        try:
            await self._require_connection()
            await self._publish_on_channel(outgoing)
        except Exception as error:
            # Now, so that the caller can tell an outage from the refusal of this message.
            is_lost = not (self._connection.is_open or self._is_closed)
            if is_lost or isinstance(error, BrokerBlocked):
                self._note_outage(error)
            raise

    async def _publish_on_channel(self, outgoing: Outgoing) -> None:
        exchange = outgoing.properties.exchange
        channel = self._borrow_channel()
        self._busy.add(channel)
        try:
            if not channel.pika:
                await channel.open(self._connection)
            refusal = await channel.publish(self._exchange if exchange is None else exchange,
                                            outgoing)
        except BaseException:
            channel.close()  # a late confirmation would pass for that of the next message
            raise
        finally:
            self._busy.remove(channel)
        self._idle.append(channel)
        if isinstance(refusal, Unroutable) and not self._mandatory:
            self.dropped += 1
        elif refusal:
            raise refusal

    async def close(self) -> None:
        self._is_closed = True
        if self._watching:
            self._watching.cancel()
        if self._connecting:
            # pika fails an assertion if a connection is closed during its handshake.
            with suppress(Exception):
                await asyncio.wait_for(self._connecting, HANDSHAKE_SECONDS)
        await self._connection.close()

    def _borrow_channel(self) -> ConfirmChannel:
        while self._idle:
            if not (channel := self._idle.pop()).lost.done():
                return channel
        return ConfirmChannel()

    async def _require_connection(self) -> None:
        if not self._connection.is_open:
            if not self._connecting or self._connecting.done():
                self._connection = Connection()
                self._connecting = start_task(self._connection.open(self._parameters))
            await asyncio.shield(self._connecting)
        blocked_at = self._connection.blocked_at
        if blocked_at is not None and time.monotonic() > blocked_at + BLOCK_SECONDS:
            raise BrokerBlocked(f"RabbitMQ has blocked publishing: {self._connection.block_reason}")

    def _note_outage(self, error: Exception) -> None:
        self._is_away = True
        self._owner.report_error(error, SOURCE)

    async def _watch(self) -> None:
        """Keeps the status true while nothing is sent, and ends the waiting in a long block."""
        while True:
            try:
                await self._require_connection()
                self._is_away = False
                self._owner.report_ready(SOURCE)
            except Exception as error:
                self._note_outage(error)
                for channel in self._busy:
                    settle(channel.lost, error)
            await asyncio.sleep(WATCH_SECONDS)
