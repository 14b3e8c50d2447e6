"""measure.py ROUNDS PROGRAM...: prints the ratios of each round for ../pages.sh.

The program gets a URL for each side on each network. It then reads lines with the number of a URL
and message ids, delivers those messages one after another, and answers "done". Its work inserts the
id into the table shipment.

In a round, each side gets a slice of new messages, and then the same ones again. The rounds go
through every order of the sides. All sides share one process, so that its compiler and heap treat
them alike.
"""
import os
import subprocess
import sys
import time
from collections import Counter, defaultdict
from contextlib import closing
from itertools import permutations
from uuid import uuid4

import psycopg
from network import Network

EDITIONS = ["extension", "portable"]
SIDES = [*EDITIONS, "tuned"]
ORDERS = list(permutations(SIDES))
KINDS = ["new", "duplicate"]
DELAY = 0.001
# A slice lasts some tens of milliseconds.
SLICE = {"loopback": 50, "delayed": 10}
# The runtimes compile their code on loopback. After that, only the new sessions need to warm up.
WARM_UP_ROUNDS = {"loopback": 15, "delayed": 2}


class Consumer:
    def __init__(self, program: list[str], ports: dict[str, int]) -> None:
        self._targets = [(network, side) for network in ports for side in SIDES]
        urls = [f"postgresql://app@127.0.0.1:{ports[network]}/{side}"
                for network, side in self._targets]
        self._process = subprocess.Popen(
            [*program, *urls], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        self.delivered: dict[str, set[str]] = defaultdict(set)

    def deliver(self, network: str, side: str, ids: list[str]) -> float:
        """Returns the seconds that it took."""
        assert self._process.stdin and self._process.stdout
        line = f"{self._targets.index((network, side))} {' '.join(ids)}\n".encode()
        began = time.perf_counter()
        self._process.stdin.write(line)
        answer = self._process.stdout.read(100)
        seconds = time.perf_counter() - began
        if answer != b"done\n":
            sys.exit(f"the consumer has failed on the database {side}")
        self.delivered[side].update(ids)
        return seconds

    def close(self) -> None:
        self._process.communicate()


def play_round(consumer: Consumer, network: str, number: int) -> dict[tuple[str, str], float]:
    """Returns the seconds for each side and kind."""
    ids = [str(uuid4()) for _ in range(SLICE[network])]
    sides = ORDERS[number % len(ORDERS)]
    return {(side, kind): consumer.deliver(network, side, ids) for kind in KINDS for side in sides}


def print_ratios(consumer: Consumer, network: str, rounds: int) -> None:
    for number in range(min(rounds, WARM_UP_ROUNDS[network])):
        play_round(consumer, network, number)
    for number in range(rounds):
        seconds = play_round(consumer, network, number)
        for edition in EDITIONS:
            for kind in KINDS:
                print(network, edition, kind, seconds["tuned", kind] / seconds[edition, kind])


def print_round_trips(consumer: Consumer, proxy: Network) -> None:
    ids = [str(uuid4()) for _ in range(SLICE["delayed"])]
    for side in SIDES:
        counts = []
        for _ in KINDS:
            before = sum(link.round_trips for link in proxy.links)
            consumer.deliver("delayed", side, ids)
            counts.append((sum(link.round_trips for link in proxy.links) - before) / len(ids))
        print("round-trips", side, ", ".join(f"{count:g}" for count in counts))


def check_work(side: str, delivered: set[str]) -> None:
    """Each message must have committed one row. This empties the table for the next library."""
    with psycopg.connect(dbname=side) as db:
        rows = Counter(message for (message,) in db.execute("SELECT message FROM shipment"))
        db.execute("TRUNCATE shipment")
    if rows != Counter(delivered):
        sys.exit(f"{len(delivered)} messages have left {rows.total()} rows in the database {side}")


def main() -> None:
    rounds, program = int(sys.argv[1]), sys.argv[2:]
    port = int(os.environ["PGPORT"])
    with closing(Network(f"{os.environ['PGHOST']}/.s.PGSQL.{port}")) as proxy:
        proxy.latency = DELAY
        ports = {"loopback": port, "delayed": proxy.port}
        with closing(Consumer(program, ports)) as consumer:
            for network in ports:
                print_ratios(consumer, network, rounds)
            print_round_trips(consumer, proxy)
    for side in SIDES:
        check_work(side, consumer.delivered[side])


if __name__ == "__main__":
    main()
