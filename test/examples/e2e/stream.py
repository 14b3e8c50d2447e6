"""A Redis stream: what a consumer that died has left behind is delivered
again, by XAUTOCLAIM, and has its effect once."""
import json
import os
import random
import uuid

import redis

from lib import (EXAMPLES, MESSAGE_COUNT, Consumer, Killer, Work, connect, drain_inbox, equal,
                 finish, wait_until)
from runner_checks import check_redelivery, check_stop

COUNT = MESSAGE_COUNT
STREAM = "stream"

broker = redis.Redis.from_url(os.environ["REDIS_URL"], decode_responses=True)


def answers():
    try:
        return broker.ping()
    except redis.ConnectionError:
        return False


def entry(order):
    return {"message_id": str(uuid.uuid4()),
            "body": json.dumps({"data": {"order_id": order, "title": "Dune", "copies": 2}})}


def pending():
    return broker.xpending_range(STREAM, STREAM, "-", "+", 1000)


def skip_idle_time():
    """Makes the entries of dead readers look as if they had been read two minutes ago."""
    alive = {f"{consumer.slot}.{consumer.started}" for consumer in consumers}
    for left in pending():
        if left["consumer"] not in alive:
            broker.xclaim(STREAM, STREAM, left["consumer"], 0, [left["message_id"]], idle=120_000,
                          justid=True)


wait_until(answers, "Redis")
messages = [entry(order) for order in range(1, COUNT * 4 // 5 + 1)]
messages += random.sample(messages, COUNT - len(messages))
random.shuffle(messages)
for message in messages:
    broker.xadd(STREAM, message)

# A consumer that starts again has another name, so that nobody but XAUTOCLAIM
# delivers what the killed one had read.
command = ["/usr/bin/python3", EXAMPLES + "/python/redis_stream.py", STREAM, "{generation}"]
Killer.prepare()
consumers = [Consumer(STREAM, slot, command) for slot in (1, 2)]
killer = Killer(consumers)
database = connect()
try:
    def drained():
        killer.step()
        for consumer in consumers:
            consumer.revive()
        group = (broker.xinfo_groups(STREAM) if broker.exists(STREAM) else []) or [{}]
        if group[0]:
            skip_idle_time()
        return (group[0].get("last-delivered-id") == broker.xinfo_stream(STREAM)["last-generated-id"]
                and group[0]["pending"] == 0)

    wait_until(drained, "the stream is not drained", 180)
    killer.stop()
    drain_inbox(consumers)
    print("# killed", killer.kills)
    equal(killer.missed(), [], "killed during its work, and during its commit")
    number = COUNT * 4 // 5
    equal(database.execute(
        "SELECT count(*), count(DISTINCT order_id), min(order_id), max(order_id)"
        " FROM reservation WHERE consumer = %s", (STREAM,)).fetchone(),
        (number, number, 1, number), "every effect exactly once")

    broker.xadd(STREAM, dict(messages[0], body='{"data": {}}'))
    broker.xadd(STREAM, {"message_id": "poison", "body": "{"})
    broker.xadd(STREAM, {"message_id": "latin-1", "body": b'"\xe9"'})
    broker.xadd(STREAM, {"body": messages[0]["body"]})

    def dead():
        return database.execute("SELECT count(*) FROM idem_attention WHERE consumer = %s"
                                " AND payload IS NOT NULL", (STREAM,)).fetchone()[0]

    wait_until(lambda: dead() >= 4 and drained(), "dead letters")
    equal(dead(), 4, "other content, no JSON, no UTF-8, no id: among the dead")
    equal(database.execute("SELECT count(*) FROM reservation WHERE consumer = %s",
                           (STREAM,)).fetchone()[0], number, "none of them had an effect")

    consumers.pop().kill()
    work = Work(STREAM)
    try:
        check_redelivery(consumers[0], work, number + 1,
                         lambda order: broker.xadd(STREAM, entry(order)), skip_idle_time)
        wait_until(drained, "the acknowledgement")
        check_stop(consumers[0], work, number + 2, lambda order: broker.xadd(STREAM, entry(order)))
        equal(pending(), [], "and has acknowledged it")
    finally:
        work.end()
finally:
    for consumer in consumers:
        consumer.kill()
finish()
