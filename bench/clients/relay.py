"""relay.py threads|asyncio BROKER ROUNDS MESSAGES: Python's part of ../relay.sh."""
import asyncio
import os
import random
import re
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from statistics import median
from typing import Any
from uuid import uuid4

import pika
import psycopg
from confluent_kafka import Producer
from idem_inbox import kafka, rabbitmq
from idem_inbox.psycopg import AsyncRelay, Relay
from pika.adapters.asyncio_connection import AsyncioConnection

Publish = Callable[[Sequence[Any]], Awaitable[object]]

FLAVOR, BROKER = sys.argv[1:3]
ROUNDS, MESSAGES = map(int, sys.argv[3:])
IN_FLIGHT = int(os.environ.get("IN_FLIGHT") or 0) or None
KAFKA = {"bootstrap.servers": BROKER}
DELETE = """DELETE FROM plain_outbox WHERE id = ANY (ARRAY(
                SELECT id FROM plain_outbox ORDER BY id LIMIT 100 FOR UPDATE SKIP LOCKED))
            RETURNING destination, body"""

database = psycopg.connect(autocommit=True)


async def imitate(_message: object) -> None:
    await asyncio.sleep(random.uniform(0.001, 0.005))


def imitate_in_thread(_message: object) -> None:
    time.sleep(random.uniform(0.001, 0.005))


async def answer_to(call: Callable[[Callable[[Any], None]], object]) -> Any:
    answer: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
    call(answer.set_result)
    return await answer


async def plain_rabbitmq() -> Publish:
    connection = await answer_to(lambda then: AsyncioConnection(
        pika.URLParameters(BROKER), then, custom_ioloop=asyncio.get_running_loop()))
    channel = await answer_to(lambda then: connection.channel(on_open_callback=then))
    unconfirmed: set[int] = set()
    tags, confirmed = iter(range(1, sys.maxsize)), asyncio.Event()

    def on_confirm(frame: Any) -> None:
        tag = frame.method.delivery_tag
        unconfirmed.difference_update(
            [each for each in unconfirmed if each <= tag] if frame.method.multiple else [tag])
        if not unconfirmed:
            confirmed.set()

    async def publish(rows: Sequence[tuple[str, bytes]]) -> None:
        confirmed.clear()
        for destination, body in rows:
            unconfirmed.add(next(tags))
            properties = pika.BasicProperties(message_id=str(uuid4()), delivery_mode=2)
            channel.basic_publish("", destination, body, properties, mandatory=True)
        await confirmed.wait()

    await answer_to(lambda then: channel.confirm_delivery(on_confirm, then))
    return publish


async def plain_publisher() -> Publish:
    if BROKER == "imitated":
        return lambda rows: asyncio.gather(*map(imitate, rows))
    if BROKER.startswith("amqp:"):
        return await plain_rabbitmq()
    producer = Producer({**KAFKA, "enable.idempotence": "true", "linger.ms": "1"})

    async def publish(rows: Sequence[tuple[str, bytes]]) -> None:
        errors: list[object] = []
        for destination, body in rows:
            producer.produce(destination, body, headers={"message_id": str(uuid4())},
                             on_delivery=lambda error, _: errors.append(error))
        if producer.flush() or any(errors):
            sys.exit("Kafka has refused a message")

    return publish


async def hand_written_rate(publish: Publish) -> float:
    database.execute("CALL fill_plain(%s)", [MESSAGES])
    started = 0.0
    async with await psycopg.AsyncConnection.connect() as connection:
        while rows := await (await connection.execute(DELETE)).fetchall():
            await publish(rows)
            await connection.commit()
            started = started or time.monotonic()
    return (MESSAGES - 100) / (time.monotonic() - started)


@asynccontextmanager
async def running() -> AsyncIterator[Callable[[], int]]:
    """Yields a function that tells how many messages the broker has confirmed."""
    relay: AsyncRelay | Relay
    relay = (AsyncRelay("", "web", publish_concurrency=IN_FLIGHT) if FLAVOR == "asyncio"
             else Relay("", "web", publish_concurrency=IN_FLIGHT))

    def count() -> int:
        return relay.outbox_metrics().publishing.succeeded

    if BROKER not in ("imitated", "memory"):
        serving = asyncio.create_task(rabbitmq.relay_async(BROKER, relay)
                                      if BROKER.startswith("amqp:")
                                      else kafka.relay_async(KAFKA, relay))
        yield count
        serving.cancel()
        with suppress(asyncio.CancelledError):
            await serving
    elif isinstance(relay, AsyncRelay):
        relay.set_default_publisher(imitate)
        async with relay:
            yield count
    else:
        relay.set_default_publisher(imitate_in_thread)
        with relay:
            yield count


async def reached(count: Callable[[], int], wanted: int) -> float:
    while count() < wanted:
        await asyncio.sleep(0.002)
    return time.monotonic()


async def rate() -> float:
    database.execute("CALL fill_outbox(%s)", [MESSAGES])
    async with running() as count:
        started, before = await reached(count, 100), count()
        return (MESSAGES - before) / (await reached(count, MESSAGES) - started)


async def latency() -> float:
    seconds = []
    async with running() as count:
        for number in range(1, 22):
            await asyncio.sleep(random.uniform(0, 0.2))
            database.execute("SELECT idem_enqueue('web', 'orders', '', NULL, 'key')")
            committed = time.monotonic()
            seconds.append(await reached(count, number) - committed)
    return median(seconds)


async def main() -> None:
    if BROKER == "memory":
        async with running() as count:
            await reached(count, MESSAGES)
        print(re.findall(r"VmHWM:\s*(\d+)", Path("/proc/self/status").read_text())[0])
        return
    publish = await plain_publisher()
    for _ in range(ROUNDS):
        print("round", await hand_written_rate(publish), await rate())
    print("latency", await latency())


asyncio.run(main())
