"""kafka.py SECONDS LAG NAME=COMMAND...: prints a row of ../kafka.sh's table for each consumer."""
import resource
import shlex
import sys
import time
from contextlib import closing
from pathlib import Path
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition
from idem_inbox import Message
from idem_inbox.psycopg import Inbox

from world import World

KEYS = 40
SLOW = "quiet for 10 ms"
seconds, lag = int(sys.argv[1]), int(sys.argv[2])


def fill(world: World, count: int, body: str, partitions: int) -> None:
    for number in range(count):
        key = number % KEYS
        world.cluster.produce(body, key=str(key), partition=key % partitions)
        if number % 20_000 == 0:
            world.cluster.flush()
    world.cluster.flush()
    if world.cluster.size() != count:
        sys.exit("the mock cluster cannot hold so many records")


def rate(world: World) -> float:
    return float(world.column(
        "SELECT (count(*) - 1) / extract(epoch FROM max(done_at) - min(done_at)) FROM effect")[0])


def serial_rate() -> float:
    def handle(tx: Any, message: Any) -> None:
        tx.execute("INSERT INTO effect VALUES (%s, %s)", [world.name, message.id])
        time.sleep(0.01)

    with closing(World([])) as world, closing(Consumer(world.settings)) as client:
        fill(world, 50 * seconds, SLOW, partitions=1)
        inbox = Inbox(world.database, world.name)
        client.assign([TopicPartition(world.name, 0, OFFSET_BEGINNING)])
        for _ in range(50 * seconds):
            record = client.poll()
            inbox.process(Message(record.offset(), record.value()), handle)
        return rate(world)


def concurrent_rate(command: list[str]) -> float:
    with closing(World(command)) as world:
        fill(world, 1200 * seconds, SLOW, partitions=1)
        world.start()
        world.await_effects(1)
        time.sleep(seconds)
        return rate(world)


def behind_lag(command: list[str]) -> str:
    with closing(World(command)) as world:
        fill(world, lag, "quiet".ljust(200), partitions=4)
        replica = world.start()
        world.await_effects(1)
        megabytes = []
        for _ in range(3):
            time.sleep(seconds)
            pages = int(Path(f"/proc/{replica.pid}/statm").read_text().split()[1])
            megabytes.append(str(pages * resource.getpagesize() >> 20))
        replica.stop()
        time.sleep(1)  # its sessions report their statistics as they end
        [letters] = world.column("SELECT pg_stat_get_tuples_inserted('idem_letter'::regclass)")
        return f"{', '.join(megabytes)} | {len(world.effects())} | {letters}"


serial = serial_rate()
for name, _, line in (argument.partition("=") for argument in sys.argv[3:]):
    ours = concurrent_rate(shlex.split(line))
    print(f"| {name} | {ours:.0f} | {serial:.0f} | {ours / serial:.1f} |",
          behind_lag(shlex.split(line)), "|")
