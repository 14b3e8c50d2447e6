"""How the consumer reads what pika would alter or refuse."""
import asyncio
import contextlib
import struct

import pika
import pytest

from callbacks import nothing
from idem_inbox.rabbitmq import UsageError, consume_async
from idem_inbox.sources.broker_connection import broker_parameters
from servers import APP

HOOKS = "idem_inbox.sources.pika_internals.HeaderReadingConnection"
WHOLE_NUMBERS = [(b"b", "b", -7), (b"B", "B", 200), (b"s", "h", -300), (b"u", "H", 2**16 - 1),
                 (b"I", "i", -2**31), (b"i", "I", 2**32 - 1), (b"l", "q", -2**63 + 1),
                 (b"l", "q", 2**63 - 1), (b"I", "i", 0), (b"d", "d", 1700000000001)]


def sized(data):
    return struct.pack(">I", len(data)) + data


class WithEncodedHeader(pika.BasicProperties):
    def encode(self):
        return [struct.pack(">H", self.FLAG_HEADERS | self.FLAG_MESSAGE_ID),
                sized(b"\1h" + self.headers), b"\1a"]


@pytest.fixture
def deliver(amqp_url, world):
    """Publishes a message for each encoded value of the header h. Returns what a handler gets."""
    async def consume(count, options):
        seen = asyncio.Queue()

        async def handler(_tx, message):
            seen.put_nowait(message)

        consuming = asyncio.create_task(
            consume_async(amqp_url, world.consumer, handler, database=APP, **options))
        try:
            return [await asyncio.wait_for(seen.get(), 30) for _ in range(count)]
        finally:
            consuming.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await consuming

    def run(*values, body=b"", **options):
        with pika.BlockingConnection(pika.URLParameters(amqp_url)) as connection:
            channel = connection.channel()
            channel.queue_declare(world.consumer, durable=True)
            for value in values:
                channel.basic_publish("", world.consumer, body, WithEncodedHeader(headers=value))
        return asyncio.run(consume(len(values), options))
    return run


def test_every_whole_number_is_an_id_and_a_key(deliver):
    def find(message):
        return message.headers["h"]

    values = [kind + struct.pack(f">{layout}", number) for kind, layout, number in WHOLE_NUMBERS]
    seen = deliver(*values, find_id=find, find_key=find)
    assert ({(each.id, each.key) for each in seen}
            == {(str(number), str(number)) for _, _, number in WHOLE_NUMBERS})


def test_deep_headers_a_far_timestamp_and_a_body_of_many_frames(deliver):
    value, expected, body = b"T" + struct.pack(">Q", 2**60), 2**60, bytes(range(256)) * 2000
    for _ in range(40):
        value, expected = b"F" + sized(b"\1h" + value), {"h": expected}
    [message] = deliver(value, body=body)
    assert (message.headers, message.body) == ({"h": expected}, body)


@pytest.mark.parametrize("hook", ["_on_data_available", "_process_frame"])
def test_a_consumer_is_refused_if_pika_does_not_call_a_hook(amqp_url, world, monkeypatch, hook):
    monkeypatch.delattr(f"{HOOKS}.{hook}")
    consuming = consume_async(amqp_url, world.consumer, nothing, database=APP)
    with pytest.raises(UsageError, match="install a version of pika"):
        asyncio.run(asyncio.wait_for(consuming, 60))


def test_the_limit_on_bodies_is_raised_to_the_brokers(monkeypatch):
    name = "max_inbound_message_body_size"
    if not hasattr(pika.URLParameters, name):  # before version 1.5
        monkeypatch.setattr("pika.URLParameters",
                            type("Limited", (pika.URLParameters,), {name: 64 * 2**20}))
    assert getattr(broker_parameters("amqp://127.0.0.1"), name) == 512 * 2**20
