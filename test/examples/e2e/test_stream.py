"""A Redis stream: XAUTOCLAIM delivers what a dead consumer has left, and it takes effect once."""
import os
import random

import pytest
import redis
from consumer import drain_inbox
from killer import Killer
from programs import CONSUMERS
from runner_checks import check_redelivery, check_stop
from settings import MESSAGE_COUNT
from waiting import wait_until
from work import Work, order_body

STREAM = "stream"
# After each start a consumer has another name, so that only XAUTOCLAIM delivers what it had read.
COMMAND = [*CONSUMERS["redis"], STREAM, "{generation}"]


class Stream:
    def __init__(self):
        self._redis = redis.Redis.from_url(os.environ["REDIS_URL"], decode_responses=True)

    def send(self, order):
        self._redis.xadd(STREAM, {"message_id": f"order-{order}", "body": order_body(order)})

    def pending(self):
        return self._redis.xpending_range(STREAM, STREAM, "-", "+", 1000)

    def skip_idle_time(self, consumers):
        """Makes the entries of dead readers look as if they had been read two minutes ago."""
        alive = {consumer.generation for consumer in consumers}
        for left in self.pending():
            if left["consumer"] not in alive:
                self._redis.xclaim(STREAM, STREAM, left["consumer"], 0, [left["message_id"]],
                                   idle=120_000, justid=True)

    def is_drained(self, consumers):
        for group in self._redis.xinfo_groups(STREAM):
            self.skip_idle_time(consumers)
            last = self._redis.xinfo_stream(STREAM)["last-generated-id"]
            return group["last-delivered-id"] == last and group["pending"] == 0
        return False


@pytest.fixture
def stream(daemons):
    daemons.start_redis()
    return Stream()


def test_every_order_takes_effect_once_through_kills(database, stream, start):
    count = MESSAGE_COUNT * 4 // 5
    orders = list(range(1, count + 1))
    orders += random.sample(orders, MESSAGE_COUNT - count)
    for order in random.sample(orders, len(orders)):
        stream.send(order)

    killer = Killer({STREAM: count}, kills_per_point=2)
    consumers = [start(STREAM, COMMAND, replica) for replica in (1, 2)]
    wait_until(lambda: killer.step(consumers) or stream.is_drained(consumers),
               "the stream is drained")
    assert killer.stop() == []
    drain_inbox(consumers)
    assert database.row("SELECT count(*), count(DISTINCT order_id), min(order_id), max(order_id)"
                        " FROM reservation") == (count, count, 1, count)


def test_a_redelivered_message_is_stored_before_it_runs(database, stream, start):
    work, consumer = Work(STREAM), start(STREAM, COMMAND)
    check_redelivery(consumer, work, 1, stream.send, lambda: stream.skip_idle_time([consumer]))
    wait_until(lambda: stream.is_drained([consumer]), "it is acknowledged")


def test_sigterm_lets_the_handler_finish_and_acknowledge(database, stream, start):
    work, consumer = Work(STREAM), start(STREAM, COMMAND)
    check_stop(consumer, work, 1, stream.send)
    assert stream.pending() == []
