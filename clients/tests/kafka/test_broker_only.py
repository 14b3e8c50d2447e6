"""What the mock cannot show. These run only with KAFKA, and some also need KAFKA_CONTROL."""
import os
import shlex
import subprocess
from collections.abc import Callable

import pytest
from confluent_kafka import Producer

from cluster import PARTITIONS, TIMEOUT
from waiting import expect, wait_until
from world import World


def _control() -> Callable[..., object]:
    command = shlex.split(os.environ.get("KAFKA_CONTROL", ""))
    if not command:
        pytest.skip("it needs KAFKA_CONTROL")
    return lambda *words: subprocess.run([*command, *words], check=True)


def test_a_new_leader_has_a_shorter_log(world: World) -> None:
    """By the time the consumer returns, the log has grown past its offset again."""
    control = _control()
    if int(world.ask("--version")) < 0x02010000:
        pytest.skip("the client is too old for leader epochs")
    for _ in range(2):  # so that a batch ends at offset 100
        world.send(range(10), rounds=10, body="quiet", partition=0)
    replica = world.start()
    world.await_effects(200)
    world.await_commits()
    replica.stop()
    control("truncate", world.name, "0", "100")
    world.send(range(10), rounds=15, body="quiet", partition=0)
    replica.start()
    world.finish()


def test_a_topic_is_recreated_while_paused(world: World) -> None:
    def new_effects() -> list[str]:
        return [each for each in world.effects() if each.startswith("new")]

    world.settings["debug"] = "topic"
    world.send(range(2), rounds=10_000, body="quiet for 10 ms", partition=0)
    world.start()
    world.await_log("Application pausing")
    world.await_effects(200)
    world.cluster.delete(world.name)
    world.await_log("cannot read topic")
    world.cluster.create(world.name, PARTITIONS)
    world.send([f"new{key}" for key in range(20)], rounds=100, body="quiet", partition=0)
    wait_until(lambda: len(set(new_effects())) == 2000, "all new records have taken effect")
    expect(len(new_effects()), 2000, "effects")


def test_transaction_markers_leave_no_lag(world: World) -> None:
    producer = Producer({"bootstrap.servers": world.cluster.address,
                         "transactional.id": world.name})
    producer.init_transactions(TIMEOUT)
    for end in (producer.commit_transaction, producer.abort_transaction):
        producer.begin_transaction()
        for _ in range(10):
            producer.produce(world.name, "quiet", partition=0)
        producer.flush(TIMEOUT)
        end(TIMEOUT)
    world.start()
    wait_until(lambda: world.cluster.committed()[0] == 22, "the offset is past both markers")
    world.await_effects(10)
    expect(len(world.effects()), 10, "effects")


def test_a_frozen_broker_gets_no_second_copy(world: World) -> None:
    control, output = _control(), world.cluster.output
    world.settings["socket.timeout.ms"] = 2000
    world.start("--relay")
    world.store(output)
    world.cluster.published(1)
    control("freeze")
    try:
        for _ in range(10):
            world.store(output)
        world.await_log("Timed out ProduceRequest")
    finally:
        control("thaw")
    wait_until(lambda: not any(world.column("SELECT unsent FROM idem_backlog")), "all are sent")
    expect(world.cluster.size(output), 11, "records")
