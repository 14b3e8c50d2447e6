#!/usr/bin/python3
"""The same consumer on a Redis stream.

    REDIS_URL=redis://... PGHOST=... redis_stream.py STREAM NAME

An entry that was read and not acknowledged stays with the NAME that read it;
XAUTOCLAIM hands those of a dead consumer to a living one, and so delivers
them again.  The message id is a field that the producer set: the entry's own
id is new each time the producer sends.
"""
import os
import sys

import psycopg
import redis
from idem_inbox import Message
from idem_inbox.psycopg import Inbox

from bookstore import reserve

stream, name = sys.argv[1:]
IDLE = 1000  # milliseconds after which an entry's reader counts as dead
inbox = Inbox(psycopg.connect(), stream, fingerprint="json")
broker = redis.Redis.from_url(os.environ["REDIS_URL"])


def handle(entry_id: bytes, entry: dict[bytes, bytes]) -> None:
    result = inbox.process(Message(entry.get(b"message_id"), entry.get(b"body")), reserve(stream))
    if result.verdict != "retry":
        broker.xack(stream, stream, entry_id)


try:
    broker.xgroup_create(stream, stream, id="0", mkstream=True)
except redis.ResponseError as error:
    if not str(error).startswith("BUSYGROUP"):
        raise
while True:
    inbox.run_due(reserve(stream))
    # first what the dead have left behind, then what is new
    left_behind = broker.xautoclaim(stream, stream, name, IDLE, count=20)[1]
    new = broker.xreadgroup(stream, name, {stream: ">"}, count=20, block=200)
    for entry_id, entry in left_behind + (new[0][1] if new else []):
        handle(entry_id, entry)
