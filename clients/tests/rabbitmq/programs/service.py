"""The Python package's service, with threads or asyncio. ../services.py says what it does."""
import json
import os
import sys
import threading
import time
from dataclasses import replace
from pathlib import Path

from idem_inbox.psycopg import AsyncRelay, AsyncRunner, Relay, Runner
from idem_inbox.rabbitmq import consume_all, relay

is_async, settings = sys.argv[1] == "asyncio", json.loads(sys.argv[2])
WORK = "SELECT work(%s, %s, %s, %s, %s)"


def arguments(queue, message):
    given = message.properties
    properties = [given.routing_key, given.exchange, given.type, given.content_type,
                  given.correlation_id, given.reply_to,
                  given.timestamp and round(1000 * given.timestamp.timestamp())]
    return [queue, message.id, message.body.decode(), json.dumps(properties), message.key]


def sending(message):
    job = json.loads(message.body)
    if job.get("crash"):
        os._exit(1)
    if job.get("reply"):
        job |= {"to": message.properties.reply_to, "exchange": ""}
    return "to" in job and {
        "destination": job["to"], "body": bytes(job.get("size", 1)),
        "headers": {"padding": "x" * job["padding"]} if "padding" in job else message.headers,
        "properties": replace(message.properties, routing_key=None, exchange=job.get("exchange"))}


def handler_of(queue):
    def handler(tx, message):
        tx.execute(WORK, arguments(queue, message))
        if outgoing := sending(message):
            message.send(**outgoing)

    async def async_handler(tx, message):
        await tx.execute(WORK, arguments(queue, message))
        if outgoing := sending(message):
            await message.send(**outgoing)

    return async_handler if is_async else handler


async def do_nothing(_):
    pass


def watched(target):
    def watch():
        while True:
            os.write(1, f"{target.status().state} {target.outbox_metrics().dropped}\n".encode())
            time.sleep(0.2)

    threading.Thread(target=watch, daemon=True).start()
    return target


def copied_publisher(exchange):
    sys.path.append(str(Path(__file__).parents[4] / "examples/python"))
    import confirmed_publisher

    confirmed_publisher.TIMEOUT = 600
    publisher = confirmed_publisher.ConfirmedPublisher(settings["url"], exchange)
    return publisher.publish_async if is_async else publisher


first, *others = settings["names"]
own = {}
if settings["publisher"] == "copied":
    own["publish"] = copied_publisher("amq.topic" if settings["relay"] else "")
if settings["relay"]:
    effects = {"email": do_nothing if is_async else lambda _: None}
    sender = (AsyncRelay if is_async else Relay)("", first, effects=effects, **own)
    relay(settings["url"], watched(sender), exchange="amq.topic", mandatory=settings["mandatory"])
else:
    options = {"slots": settings["slots"], "grace": 600, "publish_timeout": 600,
               "find_id": lambda message: message.headers.get("id"),
               "find_key": lambda message: message.headers.get("key"), **own}
    runner = (AsyncRunner if is_async else Runner)("", first, handler_of(first), **options)
    handlers = {first: watched(runner)} | {name: handler_of(name) for name in others}
    consume_all(settings["url"], handlers, reread=settings["reread"],
                mandatory=settings["mandatory"], **(options if others else {}))
