"""Publishes to RabbitMQ with confirmations.

It has a connection of its own, because a broker that is short of memory or disk stops reading from
publishers, and would then not see acknowledgments either.
"""
import asyncio
import time
from contextlib import suppress

import pika

from ..messages.errors import RunnerStopped
from ..messages.types import Outgoing
from ..runtime.tasks import start_task
from .amqp import Channel, Connection
from .amqp_channels import Answer, MissingExchange, PublishingChannels
from .hosting import Calls, finish

SOURCE = "RabbitMQ publisher"
WATCH_SECONDS = 1
HANDSHAKE_SECONDS = 3
# A short block is waited out. During a longer one publishing fails at once, to free the slots.
BLOCK_SECONDS = 5


class BrokerBlocked(ConnectionError):
    pass


class Refused(ConnectionError):
    pass


class Unroutable(ConnectionError):
    pass


class Publisher:
    concurrency = 100
    has_partitions = False

    def __init__(self, parameters: pika.URLParameters, exchange: str, mandatory: bool,
                 owner: Calls, *, awaits_exchange: bool = False) -> None:
        """awaits_exchange: whether the broker counts as away while that exchange is missing."""
        self._parameters, self._exchange, self._owner = parameters, exchange, owner
        self._mandatory = mandatory
        self._awaits_exchange = awaits_exchange and exchange != ""
        self.dropped = 0
        self._is_away = False
        self._connection = Connection()
        self._channels = PublishingChannels(self._connection)
        self._connecting: asyncio.Future[None] | None = None
        self._watching: asyncio.Future[None] | None = None
        self._is_closed = False

    async def run_relay(self) -> None:
        """Connects at once. A consumer's first message does that, since many never send."""
        self._owner.publish_with(self)
        self._is_away = True
        self._owner.report_waiting(SOURCE)
        self._watching = start_task(self._watch())
        try:
            await self._owner.start()
            await asyncio.Event().wait()
        finally:
            await finish(self._owner.stop())
            await finish(self.close())

    def is_connected(self) -> bool:
        return not self._is_away

    async def publish(self, outgoing: Outgoing) -> None:
        if self._is_closed:
            raise RunnerStopped
        self._watching = self._watching or start_task(self._watch())
        chosen = outgoing.properties.exchange
        exchange = self._exchange if chosen is None else chosen
        try:
            await self._require_connection()
            answer = await self._channels.publish(exchange, outgoing)
        except Exception as error:
            # Now, so that the caller can tell an outage from the refusal of this message.
            is_lost = not (self._connection.is_open or self._is_closed)
            is_awaited = self._awaits_exchange and exchange == self._exchange
            if (is_lost or isinstance(error, BrokerBlocked)
                    or (is_awaited and isinstance(error, MissingExchange))):
                self._note_outage(error)
            raise
        if answer is Answer.REFUSED:
            raise Refused(f"RabbitMQ has refused a message to {outgoing.destination!r}")
        if answer is Answer.RETURNED:
            if self._mandatory:
                raise Unroutable(
                    f"RabbitMQ has no queue for a message to {outgoing.destination!r};"
                    " bind one, or turn the option mandatory off to drop such messages")
            self.dropped += 1

    async def close(self) -> None:
        self._is_closed = True
        if self._watching:
            self._watching.cancel()
        if self._connecting:
            # pika fails an assertion if a connection is closed during its handshake.
            with suppress(Exception):
                await asyncio.wait_for(self._connecting, HANDSHAKE_SECONDS)
        await self._connection.close()

    async def _require_connection(self) -> None:
        if not self._connection.is_open:
            if not self._connecting or self._connecting.done():
                if self._connection.lost.done() and not self._is_away:
                    # A silent broker would leave the next attempt unanswered for long.
                    self._note_outage(self._connection.error())
                self._connection = Connection()
                self._channels = PublishingChannels(self._connection)
                self._connecting = start_task(self._connection.open(self._parameters))
            await asyncio.shield(self._connecting)
        blocked_at = self._connection.blocked_at
        if blocked_at is not None and time.monotonic() > blocked_at + BLOCK_SECONDS:
            raise BrokerBlocked(f"RabbitMQ has blocked publishing: {self._connection.block_reason}")

    async def _require_exchange(self) -> None:
        channel = Channel()
        await channel.open(self._connection)
        try:
            await channel.call(lambda then: channel.pika.exchange_declare(
                self._exchange, passive=True, callback=then))
        except ConnectionError:
            # A user who may not ask about it may still publish to it.
            if getattr(channel.lost.result(), "reply_code", None) != pika.spec.ACCESS_REFUSED:
                raise
        channel.close()

    def _note_outage(self, error: Exception) -> None:
        self._is_away = True
        self._owner.report_error(error, SOURCE)

    async def _watch(self) -> None:
        """Keeps the status true while nothing is sent, and ends the waiting in a long block."""
        while True:
            try:
                await self._require_connection()
                if self._is_away and self._awaits_exchange:
                    await self._require_exchange()
                self._is_away = False
                self._owner.report_ready(SOURCE)
            except Exception as error:
                self._note_outage(error)
                if isinstance(error, BrokerBlocked):
                    self._channels.abandon(error)
                    self._channels = PublishingChannels(self._connection)
            await asyncio.sleep(WATCH_SECONDS)
