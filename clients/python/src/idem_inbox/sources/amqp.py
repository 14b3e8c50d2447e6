"""Connections and channels to RabbitMQ, on pika's adapter for asyncio. Neither is ever repaired."""
import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pika
from pika.exceptions import AMQPError, ChannelClosedByBroker

from .pika_internals import HeaderReadingConnection

CLOSE_SECONDS = 5
LOST = object()


def settle(future: asyncio.Future[Any], outcome: object) -> None:
    if not future.done():
        future.set_result(outcome)


class Endpoint:
    """The result of lost is the reason why it is of no more use."""

    def __init__(self) -> None:
        self.lost: asyncio.Future[object] = asyncio.get_running_loop().create_future()
        self.pika: Any = None

    async def call(self, start: Callable[[Callable[[object], None]], object]) -> Any:
        """Gives start a callback, and returns what that gets, unless this is lost first."""
        def on_lost(_: object) -> None:
            settle(answer, LOST)

        answer: asyncio.Future[object] = asyncio.get_running_loop().create_future()
        start(lambda value: settle(answer, value))
        self.lost.add_done_callback(on_lost)  # asyncio.wait() is too slow for each message
        try:
            if await answer is LOST:
                raise self.error()
        finally:
            self.lost.remove_done_callback(on_lost)
        return answer.result()

    def error(self) -> ConnectionError:
        reason = self.lost.result()
        if isinstance(reason, ChannelClosedByBroker):  # idem_causes would mask the quoted reply
            return ConnectionError(
                f"RabbitMQ: ChannelClosedByBroker: ({reason.reply_code}) {reason.reply_text}")
        return ConnectionError(f"RabbitMQ: {reason!r}")

    def _on_closed(self, _endpoint: object, reason: object) -> None:
        settle(self.lost, reason)


class Connection(Endpoint):
    # When and why the broker stopped reading from it.
    blocked_at: float | None = None
    block_reason = ""

    async def open(self, parameters: pika.URLParameters) -> None:
        def connect(opened: Callable[[object], None]) -> None:
            self.pika = HeaderReadingConnection(parameters, opened, self._on_closed,
                                                self._on_closed, asyncio.get_running_loop())

        await self.call(connect)
        self.pika.add_on_connection_blocked_callback(self._on_blocked)
        self.pika.add_on_connection_unblocked_callback(self._on_unblocked)

    @property
    def is_open(self) -> bool:
        return bool(self.pika and self.pika.is_open)

    async def close(self) -> None:
        """Waits until what has been written, such as acknowledgments, has reached the broker."""
        if self.pika:
            with suppress(AMQPError):  # already closed
                self.pika.close()
            await asyncio.wait([self.lost], timeout=CLOSE_SECONDS)

    def _on_blocked(self, _connection: object, frame: Any) -> None:
        self.blocked_at, self.block_reason = time.monotonic(), frame.method.reason

    def _on_unblocked(self, _connection: object, _frame: object) -> None:
        self.blocked_at = None


class Channel(Endpoint):
    """It is also lost when its connection is."""

    async def open(self, connection: Connection) -> None:
        def create(opened: Callable[[object], None]) -> None:
            self.pika = connection.pika.channel(on_open_callback=opened)
            self.pika.add_on_close_callback(self._on_closed)

        await self.call(create)

    def close(self) -> None:
        if self.pika:
            with suppress(AMQPError):  # already closed
                self.pika.close()
