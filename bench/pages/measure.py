"""measure.py ROUNDS SECONDS PROGRAM...: prints the figures of each round for ../pages.sh.

The program gets a URL for each side on each network. It then reads lines with the number of a URL
and message ids, delivers those messages one after another, and answers "done". Its work inserts the
id into the table shipment. A URL's database is named after its side.

In a round, each side gets a slice of new messages, and then the same ones again. The order of the
sides is random. All sides share one process, so that its compiler and heap treat them alike.
The rounds end early after SECONDS. Before them, a third as many let the runtimes compile.
"""
import os
import random
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from itertools import product
from uuid import uuid4

import psycopg
from network import Network

FORMS = ["extension", "portable", "starter"]
TABLES = ["tuned", "checked"]
SIDES = FORMS + TABLES
KINDS = ["new", "duplicate"]
SLICE = 50  # It lasts some tens of milliseconds.


class Consumer:
    def __init__(self, program: list[str], ports: dict[str, int]) -> None:
        self._targets = [(network, side) for network in ports for side in SIDES]
        urls = [f"postgresql://app@127.0.0.1:{ports[network]}/{side}"
                for network, side in self._targets]
        self._process = subprocess.Popen(
            [*program, *urls], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        self.messages: list[str] = []

    def new_messages(self, count: int) -> list[str]:
        """Every side must then get them."""
        self.messages += (ids := [str(uuid4()) for _ in range(count)])
        return ids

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
        return seconds

    def close(self) -> None:
        self._process.communicate()


def play(consumer: Consumer, rounds: int, limit: float) -> Iterator[dict[tuple[str, str], float]]:
    """Yields each round's seconds for each kind and side."""
    end = time.monotonic() + limit
    for _ in range(rounds):
        ids = consumer.new_messages(SLICE)
        yield {(kind, side): consumer.deliver("loopback", side, ids)
               for kind in KINDS for side in random.sample(SIDES, len(SIDES))}
        if time.monotonic() > end:
            return


def print_ratios(consumer: Consumer, rounds: int, limit: float) -> None:
    list(play(consumer, rounds // 3, limit / 3))
    for seconds in play(consumer, rounds, limit):
        print("rate tuned", SLICE / seconds["new", "tuned"])
        for kind, form, table in product(KINDS, FORMS, TABLES):
            print(kind, f"{form}/{table}", seconds[kind, table] / seconds[kind, form])


def print_round_trips(consumer: Consumer, proxy: Network) -> None:
    warm_up, ids = consumer.new_messages(20), consumer.new_messages(10)
    for side in SIDES:
        consumer.deliver("proxy", side, warm_up)
        before = sum(link.round_trips for link in proxy.links)
        consumer.deliver("proxy", side, ids)
        count = sum(link.round_trips for link in proxy.links) - before
        print("round-trips", side, f"{count / len(ids):g}")


def redeliver_old(consumer: Consumer) -> None:
    """The work must not run for these, which shows that each side searches its fill."""
    with psycopg.connect(dbname="tuned") as db:
        ids = [message for (message,) in db.execute(
            "SELECT id::text FROM tuned_inbox ORDER BY id LIMIT 10")]
    for side in SIDES:
        consumer.deliver("loopback", side, ids)


def check_work(side: str, messages: list[str]) -> None:
    """Each new message must have committed one row. This empties the table for the next library."""
    with psycopg.connect(dbname=side) as db:
        rows = Counter(message for (message,) in db.execute("SELECT message FROM shipment"))
        db.execute("TRUNCATE shipment")
    if rows != Counter(messages):
        sys.exit(f"{len(messages)} messages have left {rows.total()} rows in the database {side}")


def main() -> None:
    rounds, limit, program = int(sys.argv[1]), float(sys.argv[2]), sys.argv[3:]
    port = int(os.environ["PGPORT"])
    with closing(Network(f"{os.environ['PGHOST']}/.s.PGSQL.{port}")) as proxy:
        proxy.latency = 0.001  # or an early answer would split a request that is sent in pieces
        with closing(Consumer(program, {"loopback": port, "proxy": proxy.port})) as consumer:
            redeliver_old(consumer)
            print_ratios(consumer, rounds, limit)
            print_round_trips(consumer, proxy)
    for side in SIDES:
        check_work(side, consumer.messages)


if __name__ == "__main__":
    main()
