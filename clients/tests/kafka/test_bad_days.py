"""Failures through which each key's records must take effect once and in order."""
import os
import signal
import threading
import time
from itertools import count

import pytest

from waiting import expect, require, wait_until
from world import MAX_POLL_SECONDS, TIMEOUT


def test_a_bug_fails_five_records(world):
    world.column("SELECT idem_set_schedule(%s, '50 ms', '50 ms', '100 ms')", world.name)
    broken = [f"{key}:1" for key in range(5)]
    world.answer = lambda seen: "fail" if seen["id"] in broken else "ok"
    world.start()
    world.send(range(10))
    world.await_effects(10)
    world.send(range(10), rounds=4)
    world.await_commits()
    world.await_attention("parked", 5)
    world.await_effects(30)
    expect(world.column("SELECT waiting FROM idem_lines"), [3] * 5, "records behind the five")
    broken.clear()
    world.column("SELECT idem_replay(%s)", world.name)
    world.finish()


def test_a_service_is_away_for_five_keys(world):
    world.answer = lambda _seen: "fail"
    world.send(range(5), rounds=25, partition=0)  # more than a window
    world.send(range(5, 25), rounds=10, body="quiet", partition=0)
    world.start()
    world.await_effects(200)
    world.await_commits()
    expect({seen["id"] for seen in world.tries}, {f"{key}:0" for key in range(5)}, "tried")
    world.answer = lambda _seen: "ok"
    world.finish()


def test_a_record_crashes_the_process(world):
    world.answer = lambda _seen: "crash"
    world.send(range(10), rounds=25, body="quiet", partition=0)
    world.send(["poison"], rounds=3, partition=0)
    replica = world.start()
    wait_until(lambda: len(replica.deaths) >= 2, "the record has killed two processes")
    require("poison:0" in world.column("SELECT message_id FROM idem_lines"), "it is no letter")
    world.send(["later"], body="quiet", partition=0)
    wait_until(lambda: "later:0" in world.effects(), "the partition moves on")
    world.await_commits()
    world.answer = lambda _seen: "ok"
    crashes = len(world.tries)
    world.end_leases()
    world.finish(deaths=crashes)


@pytest.mark.also_asyncio
def test_ten_handlers_run_at_once(world):
    def answer(seen):
        key, number = seen["id"].split(":")
        running.append(key)
        if running.count(key) > 1:
            overlaps.append(key)
        if number == "5" and int(key) < 10:
            together.wait(TIMEOUT)
        time.sleep(0.05)
        running.remove(key)

    running, overlaps, together = [], [], threading.Barrier(10)
    world.answer = answer
    world.send(range(40), rounds=10, partition=0)
    world.start()
    world.finish()
    require(not together.broken, "ten handlers never ran at once")
    expect(overlaps, [], "keys with two handlers at once")


def test_a_database_outage_outlasts_the_poll_interval(world, proxy):
    network = proxy(os.environ["PGHOST"] + "/.s.PGSQL.5432")
    world.environment |= {"PGHOST": "127.0.0.1", "PGPORT": str(network.port)}
    world.start()
    world.send(range(10), partition=0)
    world.await_effects(10)
    world.await_commits()

    with network.outage():
        world.send(range(10), rounds=15, body="quiet", partition=0)
        time.sleep(MAX_POLL_SECONDS + 3)
        expect(world.cluster.committed()[0], 10, "the offset during the outage")
    world.finish()
    expect(world.log().count(" partitions of "), 1, "assignments")


def test_a_second_replica_joins_freezes_and_dies(world):
    def answer(seen):
        if seen["process"] == second.pid and signals:  # in the middle of a transaction
            second.send_signal(signals.pop())
        return "fail" if next(tries) % 33 == 0 else "ok"

    def flow_until(condition, what):
        def step():
            world.send([next(keys) % 20])
            return condition()

        wait_until(step, what)

    tries, keys, signals = count(1), count(), []
    world.start()
    flow_until(lambda: world.tries, "the first replica works")
    second = world.start()
    world.answer = answer
    flow_until(lambda: world.log().count("assigned 2 ") >= 2, "both replicas have partitions")
    alone = world.log().count("assigned 4 ")
    signals.append(signal.SIGSTOP)
    flow_until(lambda: world.log().count("assigned 4 ") > alone, "the group has dropped the second")
    before = len(world.tries)
    flow_until(lambda: len(world.tries) > before + 20, "the first replica has taken over")
    shared = world.log().count("assigned 2 ")
    second.send_signal(signal.SIGCONT)
    flow_until(lambda: world.log().count("assigned 2 ") >= shared + 2, "the second has rejoined")
    signals.append(signal.SIGSTOP)
    flow_until(lambda: not signals, "the second replica is in a handler")
    second.kill()
    world.send(range(20))
    world.await_commits()
    world.end_leases()
    world.finish()


def test_the_same_with_cooperative_rebalancing(world):
    world.settings["partition.assignment.strategy"] = "cooperative-sticky"
    test_a_second_replica_joins_freezes_and_dies(world)
