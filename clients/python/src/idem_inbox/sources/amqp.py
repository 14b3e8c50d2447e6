"""Connections to RabbitMQ, on pika's adapter for asyncio."""
import asyncio
import struct
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Self

import pika
from pika.adapters.asyncio_connection import AsyncioConnection
from pika.exceptions import AMQPError, ShortStringTooLong, UnsupportedAMQPFieldException

from ..messages.errors import InvalidMessage
from ..messages.types import Outgoing

CLOSE_SECONDS = 5


def settle(future: asyncio.Future[Any], outcome: object) -> None:
    if not future.done():
        future.set_result(outcome)


class Link:
    """A connection with one channel. The result of lost is the reason why either has closed."""

    def __init__(self) -> None:
        loop = asyncio.get_running_loop()
        self.lost: asyncio.Future[object] = loop.create_future()
        self._closed: asyncio.Future[object] = loop.create_future()
        self._closed.add_done_callback(lambda closed: settle(self.lost, closed.result()))
        self._connection: Any = None
        self.channel: Any = None

    async def open(self, parameters: pika.URLParameters) -> Self:
        def connect(opened: Callable[[object], None]) -> None:
            def on_end(_connection: object, reason: object) -> None:
                settle(self._closed, reason)

            self._connection = AsyncioConnection(parameters, opened, on_end, on_end,
                                                 asyncio.get_running_loop())

        await self.call(connect)
        self.channel = await self.call(lambda then: self._connection.channel(on_open_callback=then))
        self.channel.add_on_close_callback(lambda _channel, reason: settle(self.lost, reason))
        return self

    async def call(self, start: Callable[[Callable[[object], None]], object]) -> Any:
        """Gives start a callback, and returns what that gets, unless the link is lost first."""
        answer: asyncio.Future[object] = asyncio.get_running_loop().create_future()
        start(lambda value: settle(answer, value))
        await asyncio.wait([answer, self.lost], return_when=asyncio.FIRST_COMPLETED)
        if not answer.done():
            raise self.error()
        return answer.result()

    def error(self) -> ConnectionError:
        return ConnectionError(f"RabbitMQ: {self.lost.result()!r}")

    async def close(self) -> None:
        """Waits until what has been written, such as acknowledgments, has reached the broker."""
        if self._connection:
            with suppress(AMQPError):  # already closed
                self._connection.close()
            await asyncio.wait([self._closed], timeout=CLOSE_SECONDS)


class Publisher:
    """Has its own connection, which the broker may block without holding up acknowledgments."""

    def __init__(self, parameters: pika.URLParameters, exchange: str) -> None:
        self._parameters, self._exchange = parameters, exchange
        self._opening = asyncio.Lock()
        self._link: Link | None = None
        # The current link's unconfirmed messages, by delivery tag, with their ids.
        self._pending: dict[int, tuple[str, Callable[[object], None]]] = {}
        self._last_tag = 0

    async def publish(self, outgoing: Outgoing) -> None:
        link = await self._open_link()
        pending, tag = self._pending, self._last_tag + 1

        def send(answer: Callable[[object], None]) -> None:
            properties = pika.BasicProperties(message_id=outgoing.id, delivery_mode=2,
                                              headers=outgoing.headers or None)
            link.channel.basic_publish(self._exchange, outgoing.destination, outgoing.body or b"",
                                       properties, mandatory=True)
            self._last_tag = tag
            pending[tag] = (outgoing.id, answer)

        try:
            refusal = await link.call(send)
        except (ShortStringTooLong, UnsupportedAMQPFieldException, struct.error) as error:
            raise InvalidMessage("pika cannot encode the destination or a header") from error
        finally:
            if pending.get(tag, ("",))[0] == outgoing.id:
                del pending[tag]
        if refusal:
            raise ConnectionError(f"RabbitMQ {refusal} a message to {outgoing.destination!r}")

    async def close(self) -> None:
        if self._link:
            await self._link.close()

    async def _open_link(self) -> Link:
        async with self._opening:
            if self._link and not self._link.lost.done():
                return self._link
            await self.close()
            self._link = link = Link()
            self._pending, self._last_tag = {}, 0
            try:
                await link.open(self._parameters)
                link.channel.add_on_return_callback(self._on_return)
                await link.call(lambda then: link.channel.confirm_delivery(self._on_confirm, then))
            except BaseException as error:
                settle(link.lost, error)
                raise
            return link

    def _on_return(self, _channel: object, _method: object, properties: Any, _body: bytes) -> None:
        """An unroutable message is confirmed too, but only after this."""
        for message_id, answer in self._pending.values():
            if message_id == properties.message_id:
                answer("has no queue for")

    def _on_confirm(self, frame: Any) -> None:
        method = frame.method
        for tag, (_, answer) in self._pending.items():
            if tag == method.delivery_tag or (method.multiple and tag < method.delivery_tag):
                answer("has refused" if isinstance(method, pika.spec.Basic.Nack) else None)
