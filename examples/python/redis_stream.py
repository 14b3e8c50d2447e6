#!/usr/bin/python3
"""The same consumer on a Redis stream.

    REDIS_URL=redis://... PGHOST=... redis_stream.py STREAM NAME

An entry that was read and not acknowledged stays with the NAME that read it;
XAUTOCLAIM hands those of a dead consumer to a living one, and so delivers
them again.  The message id is a field that the producer set: the entry's own
id is new each time the producer sends.

It exits with an error if it loses the broker, so run it under a supervisor.
"""
import os
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import suppress

import redis
from idem_inbox import Message, UnstorableMessage
from idem_inbox.psycopg import Runner

from bookstore import reserve

TIME_LIMIT = 60  # seconds
# After this long, an entry's reader counts as dead.  A slow handler must have ended by then.
IDLE_MS = (TIME_LIMIT + 30) * 1000

stream, name = sys.argv[1:]
runner = Runner("", stream, reserve(stream), fingerprint="json", time_limit=TIME_LIMIT)
broker = redis.Redis.from_url(os.environ["REDIS_URL"])
stopping = threading.Event()


def handle(entry_id: bytes, entry: dict[bytes, bytes], redelivered: bool) -> None:
    with suppress(UnstorableMessage):  # it is logged, and stays pending
        runner.handle(Message(entry.get(b"message_id"), entry.get(b"body"),
                              redelivered=redelivered))
        broker.xack(stream, stream, entry_id)


def consume() -> None:
    while not stopping.is_set():
        for entry_id, entry in broker.xautoclaim(stream, stream, name, IDLE_MS, count=20)[1]:
            handle(entry_id, entry, redelivered=True)
        # One at a time, because an entry's idle time starts when it is read.
        for _, [(entry_id, entry)] in broker.xreadgroup(
                stream, name, {stream: ">"}, count=1, block=1000):
            handle(entry_id, entry, redelivered=False)


signal.signal(signal.SIGTERM, lambda *_: sys.exit())
try:
    broker.xgroup_create(stream, stream, id="0", mkstream=True)
except redis.ResponseError as error:
    if not str(error).startswith("BUSYGROUP"):
        raise
# Leaving the block lets running handlers finish.  Later calls of handle() raise RunnerStopped.
with ThreadPoolExecutor(runner.slots) as threads, runner:
    try:
        for reader in as_completed([threads.submit(consume) for _ in range(runner.slots)]):
            reader.result()  # raises the error that ended it
    finally:
        stopping.set()
