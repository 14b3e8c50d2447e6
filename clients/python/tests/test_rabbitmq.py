"""The RabbitMQ consumer, as a process on a real broker."""
import asyncio
import contextlib
import os
import runpy
import signal
import subprocess
import sys
import time
from pathlib import Path
from types import SimpleNamespace

import pika
import pytest

from callbacks import wait_until
from idem_inbox import Message, Properties, UsageError
from idem_inbox.psycopg import AsyncRunner, Runner
from idem_inbox.rabbitmq import consume_all, relay, relay_async
from relay import Relay
from servers import APP, EXTENSION

RECIPE = Path(__file__).parents[3] / "examples/python/confirmed_publisher.py"
PROGRAM = """if True:
    import asyncio, contextvars, logging, sys, time
    from idem_inbox.psycopg import AsyncRunner, Runner
    from idem_inbox.rabbitmq import consume
    from idem_inbox.rabbitmq import Message, Outgoing, RunnerStopped, UnstorableMessage, UsageError

    url, queue, flavor = sys.argv[1:]
    INSERT = "INSERT INTO effect VALUES (%s)"
    cache = contextvars.ContextVar("cache", default=None)
    cache.set("the main thread's connection")

    def handler(tx, message):
        assert cache.get() is None
        tx.execute(INSERT, [message.id])
        tx.execute(message.body)
        if "reply-to" in message.headers:
            runner.send(tx, message, message.headers["reply-to"], message.id, {"h": b"\\xff"})

    async def async_handler(tx, message):
        await tx.execute(INSERT, [message.id])
        await tx.execute(message.body)
        if "reply-to" in message.headers:
            await runner.send(tx, message, message.headers["reply-to"], message.id, {"h": b"\\xff"})

    logging.basicConfig(level=logging.INFO)
    if flavor == "function":
        consume(url, queue, handler, slots=2, grace=0.1)
    else:
        runner = (Runner("", queue, handler, publish_timeout=1) if flavor == "threads"
                  else AsyncRunner("", queue, async_handler, publish_timeout=1))
        consume(url, queue, runner)
"""


@pytest.fixture
def broker(amqp_url, world):
    with pika.BlockingConnection(pika.URLParameters(amqp_url)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        declare(channel, world.consumer)
        yield channel


def declare(broker, queue):
    broker.queue_declare(queue, durable=True,
                         arguments={"x-queue-type": "quorum", "x-delivery-limit": 2})


@pytest.fixture
def publish(broker, world):
    return lambda message_id, body="SELECT", headers=None: broker.basic_publish(
        "", world.consumer, body, pika.BasicProperties(message_id=message_id, headers=headers))


@pytest.fixture
def start(world, tmp_path):
    consumers = []

    def run(flavor, query=""):
        path = tmp_path / str(len(consumers))
        with path.open("w") as log:
            consumer = subprocess.Popen(
                [sys.executable, "-c", PROGRAM, os.environ["AMQP_URL"] + query, world.consumer,
                 flavor], stderr=log, env=os.environ | {"PGDATABASE": EXTENSION, "PGUSER": "app"})
        consumer.log = path.read_text
        consumers.append(consumer)
        return consumer

    yield run
    for consumer in consumers:
        consumer.kill()
        consumer.wait()
        print(consumer.log())


def stop(consumer):
    consumer.send_signal(signal.SIGTERM)
    assert consumer.wait(60) == 0


@pytest.mark.parametrize("flavor", ["threads", "asyncio"])
def test_consuming_publishing_and_resubscribing(broker, publish, start, world, flavor):
    world.hurry()
    replies = f"{world.consumer}.replies"
    publish("fails", "SELECT fail('P0001', 5)")
    publish(None, "no id")
    publish("a", headers={"reply-to": replies})
    publish("a", headers={"reply-to": replies})
    consumer = start(flavor)
    wait_until(lambda: "has no queue for" in consumer.log())
    declare(broker, replies)
    _, properties, body = next(broker.consume(replies, inactivity_timeout=60))
    assert (body, properties.headers, properties.delivery_mode) == (b"a", {"h": b"\xff"}, 2)
    assert properties.message_id

    wait_until(lambda: world.effects() == ["a", "fails"] and world.dead() == ["no id"])
    broker.queue_delete(world.consumer)
    wait_until(lambda: "NOT_FOUND" in consumer.log())
    declare(broker, world.consumer)
    publish("b")
    wait_until(lambda: "b" in world.effects())
    stop(consumer)
    assert broker.queue_declare(world.consumer, passive=True).method.message_count == 0


def test_heartbeats_go_on_and_a_stop_loses_nothing(broker, publish, start, world):
    world.execute("SELECT pg_advisory_lock(1)")
    publish("waits", "SELECT pg_advisory_xact_lock(1)")
    publish("slow", "SELECT pg_sleep(3.5)")  # longer than three heartbeats
    first = start("function", "?heartbeat=1")
    wait_until(lambda: world.effects() == ["slow"])
    stop(first)
    assert first.log().count("subscribed to") == 1 and "waiting for the" not in first.log()
    world.execute("SELECT pg_advisory_unlock(1)")
    start("function")
    wait_until(lambda: world.effects() == ["slow", "waits"])


def test_it_subscribes_only_when_a_claim_would_work(broker, start, world):
    world.execute("SELECT idem_register($consumer, owner => 'postgres')")
    consumer = start("function")
    wait_until(lambda: "permission denied" in consumer.log())
    assert broker.queue_declare(world.consumer, passive=True).method.consumer_count == 0
    stop(consumer)


def test_what_cannot_start_is_refused_and_stops_the_rest(broker, world):
    url, database = os.environ["AMQP_URL"], APP
    runner = Runner(database, world.consumer, print)
    with pytest.raises(ValueError, match="at least one"):
        consume_all(url, {})
    with pytest.raises(ValueError, match="reread"):
        consume_all(url, {world.consumer: runner}, reread=0)
    with pytest.raises(UsageError, match="pass slots"):
        consume_all(url, {world.consumer: runner}, slots=1)
    with pytest.raises(UsageError, match="missing"):
        consume_all(url, {world.consumer: runner, "q": print}, database=database, schema="missing")
    assert runner.status().state == "stopped"
    with pytest.raises(UsageError, match="missing"):
        relay(url, "web", database=database, schema="missing")


def next_message(broker, queue):
    """Returns its properties and body."""
    def get():
        method, *message = broker.basic_get(queue, auto_ack=True)
        return method and message

    return wait_until(get)


@pytest.mark.parametrize("kind", [Runner, AsyncRunner])
def test_a_relay_publishes_for_a_runner_without_a_queue(broker, amqp_url, world, kind):
    def handler(_tx, message):
        return message.send(world.consumer, message.id)

    runner = kind(APP, world.consumer, handler)

    async def main():
        relaying = asyncio.create_task(relay_async(amqp_url, runner))
        await asyncio.to_thread(wait_until, lambda: runner.status().state == "ready")
        await (runner.receive(Message("a")) if kind is AsyncRunner
               else asyncio.to_thread(runner.receive, Message("a")))
        properties, body = await asyncio.to_thread(next_message, broker, world.consumer)
        assert body == b"a" and properties.message_id
        relaying.cancel()
        await asyncio.wait([relaying])

    asyncio.run(main())
    assert runner.status().state == "stopped"


def test_the_recipe_for_a_runner_that_does_not_poll(broker, amqp_url, world):
    def handler(_tx, message):
        ids[message.id] = message.send(message.body, message.id, {"h": 1},
                                       properties=Properties(type="t"))

    def expect_published(name):
        properties, body = next_message(broker, world.consumer)
        assert (body, properties.message_id, properties.delivery_mode, properties.type,
                properties.headers["h"]) == (name.encode(), ids[name], 2, "t", 1)

    ids, address = {}, pika.URLParameters(amqp_url)
    publisher = runpy.run_path(str(RECIPE))["ConfirmedPublisher"]
    publisher.__call__.__globals__["time"] = clock = SimpleNamespace(time=lambda: 0)
    with contextlib.closing(Relay(address.host, address.port)) as network:
        url = amqp_url.replace(f":{address.port}", f":{network.address['port']}")
        with Runner(APP, world.consumer, handler, polling=False, publish=publisher(url)) as runner:
            for name, queue in ("a", world.consumer), ("lost", "no queue"), ("b", world.consumer):
                runner.handle(Message(name, queue))
            expect_published("a")
            expect_published("b")
            assert len(network.links) == 1

            network.silence()  # as after a freeze
            clock.time = time.time
            runner.handle(Message("thawed", world.consumer))
            expect_published("thawed")
    [[message_id, error]] = world.execute(
        "SELECT message_id, error FROM idem_outbox JOIN idem_consumer USING (consumer_id)"
        " WHERE name = $consumer")
    assert message_id == "lost" and "Unroutable" in error
