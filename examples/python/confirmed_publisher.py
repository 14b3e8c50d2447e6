"""Publishes to RabbitMQ from a runner or a relay that does not poll.

Copy this file, and install pika:

    publish = ConfirmedPublisher(url)
    runner = Runner("", "orders", handler, polling=False, publish=publish)

For an AsyncRunner, pass publish=functools.partial(asyncio.to_thread, publish).
For a private certificate authority, set SSL_CERT_FILE. With ssl_options in the
URL, pika 1.2 would not verify the broker.
"""
import threading
import time
from contextlib import suppress
from typing import Any

import pika
from idem_inbox import Outgoing

# A frozen process sends no heartbeats, and is not always told that its connection has gone.
LONGEST_IDLE = 5
TIMEOUT = 5  # seconds for each wait; pika needs up to 20 to notice a broker that falls silent


class ConfirmedPublisher:
    """Publishes one message at a time, with its destination as the routing key."""

    def __init__(self, url: str, exchange: str = "") -> None:
        self._broker = broker = pika.URLParameters(url)
        broker.heartbeat = broker.stack_timeout = broker.blocked_connection_timeout = TIMEOUT
        self._exchange = exchange
        self._lock = threading.Lock()  # the runner calls from many threads, which pika cannot share
        self._channel: Any = None
        self._used_at = 0.0  # by the wall clock, because the monotonic one may stop in a freeze

    def __call__(self, outgoing: Outgoing) -> None:
        """Returns once the broker has confirmed the message. Raises if no queue takes it."""
        given, headers = outgoing.properties, dict(outgoing.headers)
        if given.ordering_key is not None:
            headers["idem-ordering-key"] = given.ordering_key
        properties = pika.BasicProperties(
            message_id=outgoing.id,  # by which the receiver's inbox drops copies
            delivery_mode=2,  # persistent
            headers=headers,  # pika refuses a float among them
            type=given.type, content_type=given.content_type, correlation_id=given.correlation_id,
            reply_to=given.reply_to,
            timestamp=int(given.timestamp.timestamp()) if given.timestamp else None)
        exchange = self._exchange if given.exchange is None else given.exchange

        if not self._lock.acquire(timeout=TIMEOUT):
            raise TimeoutError("RabbitMQ has not answered an earlier publish")
        try:
            self._open_channel().basic_publish(exchange, outgoing.destination, outgoing.body or b"",
                                               properties, mandatory=True)
            self._used_at = time.time()
        finally:
            self._lock.release()

    def _open_channel(self) -> Any:
        if self._channel and self._channel.is_open and time.time() < self._used_at + LONGEST_IDLE:
            return self._channel
        if self._channel:  # in the background, because the broker may never answer
            threading.Thread(target=_close, args=[self._channel.connection], daemon=True).start()
            self._channel = None
        channel = pika.BlockingConnection(self._broker).channel()
        channel.confirm_delivery()
        self._channel, self._used_at = channel, time.time()
        return channel


def _close(connection: Any) -> None:
    with suppress(pika.exceptions.AMQPError):
        connection.close()
