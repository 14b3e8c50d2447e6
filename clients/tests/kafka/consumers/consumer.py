"""The Python package's consumer, with threads or asyncio. ../world.py describes it."""
import asyncio
import json
import logging
import os
import signal
import socket
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from time import sleep

from confluent_kafka import libversion
from idem_inbox import Properties
from idem_inbox.kafka import consume, relay
from idem_inbox.psycopg import Runner

import window_scripts
from lines import decode, encode

INSERT = "INSERT INTO effect VALUES (%s, %s)"
TEXTS = ("type", "content_type", "correlation_id", "reply_to")
flavor, settings, *options = sys.argv[1:]
name = sys.argv[-1]


def ask(message):
    """Returns the messages to send."""
    if message.body == b"quiet for 10 ms":
        sleep(0.01)
    if (message.body or b"").startswith(b"quiet"):
        return []
    properties = message.properties
    seen = {"process": os.getpid(), "id": message.id, "key": message.key, "body": message.body,
            "headers": message.headers, "record_key": properties.key,
            "repeated": properties.repeated_headers,
            "timestamp": properties.timestamp and round(1000 * properties.timestamp.timestamp())}
    seen |= {each: getattr(properties, each) for each in ("topic", "partition", "offset", *TEXTS)}
    with socket.create_connection(("127.0.0.1", int(os.environ["CONTROL"]))) as control:
        control.sendall(encode(seen))
        answer = decode(control.makefile().readline())
    if answer == "fail":
        raise LookupError("no such tenant")
    if answer == "crash":
        os.kill(os.getpid(), signal.SIGKILL)
    return [] if answer == "ok" else answer


def send(message, outgoing):
    time = outgoing.get("timestamp")
    properties = Properties(key=outgoing.get("key"), repeated_headers=outgoing.get("repeated"),
                            timestamp=time and datetime.fromtimestamp(time / 1000, UTC),
                            **{each: outgoing.get(each) for each in TEXTS})
    return message.send(outgoing["to"], outgoing["body"], outgoing.get("headers"),
                        properties=properties)


def handle(tx, message):
    tx.execute(INSERT, [name, message.id])
    for outgoing in ask(message):
        send(message, outgoing)


async def handle_async(tx, message):
    await tx.execute(INSERT, [name, message.id])
    for outgoing in await asyncio.get_running_loop().run_in_executor(threads, ask, message):
        await send(message, outgoing)


def log_status(runner):
    shown = None
    while True:
        if (status := runner.status()) != shown:
            logging.info("status: %s %s", status.state, status.detail or "")
        shown = status
        sleep(0.1)


logging.basicConfig(level=logging.INFO)
threads = ThreadPoolExecutor(10)
if settings == "--version":
    print(libversion()[1])
elif settings == "--windows":
    print(*map(window_scripts.run, options), sep="\n")
elif "--relay" in options:
    relay(json.loads(settings), name)
elif "--status" in options:
    watched = Runner("", name, handle)
    threading.Thread(target=log_status, args=[watched], daemon=True).start()
    consume(json.loads(settings), options[1].removeprefix("--topics=").split(","), watched)
else:
    consume(json.loads(settings), name, handle_async if flavor == "asyncio" else handle,
            **({"refuse_old_records": False} if "--accept" in options else {}))
