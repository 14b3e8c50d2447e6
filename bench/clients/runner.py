"""runner.py threads|asyncio ROUNDS MESSAGES FEW MANY: prints a row of runner_python.sh's table."""
import asyncio
import itertools
import logging
import os
import sys
import tempfile
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median
from typing import Any

import psycopg
from idem_inbox import Message
from idem_inbox.psycopg import AsyncRunner, Runner

FLAVOR = sys.argv[1]
ROUNDS, MESSAGES, FEW, MANY = map(int, sys.argv[2:])
SLOTS = 10
BODY = b'{"order_id": 1042, "title": "Dune", "copies": 2}'
PLAIN = "INSERT INTO plain_inbox VALUES (%s, %s) ON CONFLICT DO NOTHING"
WORK = "UPDATE stock SET copies = copies - 1 WHERE id = %s"
TITLES = 1000

Messages = Iterator[Message]
admin = psycopg.connect(autocommit=True)


class Work:
    """Counts the handler's calls, and fails a message's first try if its id asks for that."""

    def __init__(self) -> None:
        self.calls = itertools.count(1)
        self.goal = 0
        self.reached = threading.Event()
        self.connection: Any = None

    def note(self, tx: Any, message: Message) -> None:
        self.connection = tx
        if message.try_number == 1 and str(message.id).startswith("fails"):
            raise ConnectionError
        if next(self.calls) == self.goal:
            self.reached.set()


work = Work()


class Threads:
    def __init__(self) -> None:
        self.threads = ThreadPoolExecutor(SLOTS)
        self.connections = [psycopg.connect() for _ in range(SLOTS)]
        self.runner = Runner("", FLAVOR, self.handler)
        self.runner.start()

    def handler(self, tx: psycopg.Connection[Any], message: Message) -> None:
        work.note(tx, message)
        tx.execute(WORK, [hash(message.id) % TITLES])

    def with_runner(self, messages: Messages, loops: int = SLOTS) -> None:
        def loop(_: int) -> None:
            for message in messages:
                self.runner.handle(message)

        list(self.threads.map(loop, range(loops)))

    def bare(self, messages: Messages, loops: int = SLOTS) -> None:
        def loop(connection: psycopg.Connection[Any]) -> None:
            for message in messages:
                with connection.transaction():
                    if connection.execute(PLAIN, [FLAVOR, message.id]).rowcount:
                        self.handler(connection, message)

        list(self.threads.map(loop, self.connections[:loops]))

    def stop(self) -> None:
        self.runner.stop()


class Tasks:
    def __init__(self) -> None:
        self.loop = asyncio.new_event_loop()
        threading.Thread(target=self.loop.run_forever, daemon=True).start()
        self.connections = self.run(*[psycopg.AsyncConnection.connect() for _ in range(SLOTS)])
        self.runner = AsyncRunner("", FLAVOR, self.handler)
        self.run(self.runner.start())

    def run(self, *calls: Any) -> list[Any]:
        futures = [asyncio.run_coroutine_threadsafe(call, self.loop) for call in calls]
        return [future.result() for future in futures]

    async def handler(self, tx: psycopg.AsyncConnection[Any], message: Message) -> None:
        work.note(tx, message)
        await tx.execute(WORK, [hash(message.id) % TITLES])

    def with_runner(self, messages: Messages, loops: int = SLOTS) -> None:
        async def loop() -> None:
            for message in messages:
                await self.runner.handle(message)

        self.run(*[loop() for _ in range(loops)])

    def bare(self, messages: Messages, loops: int = SLOTS) -> None:
        async def loop(connection: psycopg.AsyncConnection[Any]) -> None:
            for message in messages:
                async with connection.transaction():
                    if (await connection.execute(PLAIN, [FLAVOR, message.id])).rowcount:
                        await self.handler(connection, message)

        self.run(*map(loop, self.connections[:loops]))

    def stop(self) -> None:
        self.run(self.runner.stop())


def new_messages(count: int, fail_every: int = 0) -> Messages:
    prefixes = ["fails" if fail_every and n % fail_every == 0 else "" for n in range(count)]
    return iter([Message(f"{prefix}{uuid.uuid4()}", BODY) for prefix in prefixes])


def rate(side: Callable[[Messages], None]) -> float:
    messages, started = new_messages(MESSAGES), time.perf_counter()
    side(messages)
    return MESSAGES / (time.perf_counter() - started)


def drain_rate() -> float:
    """From the first letter's handler to the last one's, so without the wait for a poll."""
    count = 4 * MESSAGES
    admin.execute("SELECT count(idem_fail(gen_random_uuid(), %s, 'outage', %s, retry => false))"
                  " FROM generate_series(1, %s)", [FLAVOR, BODY, count])
    work.calls, work.goal = itertools.count(1), 1
    work.reached.clear()
    admin.execute("SELECT idem_replay(%s)", [FLAVOR])
    work.reached.wait()
    started, work.goal = time.perf_counter(), count
    work.reached.clear()
    work.reached.wait()
    return count / (time.perf_counter() - started)


def round_trips(side: Callable[[Messages, int], None]) -> int:
    """Counts the answers in libpq's trace; the median leaves out the retry loop's polls."""
    counts = []
    for _ in range(21):
        with tempfile.TemporaryFile() as trace:
            side(new_messages(1), 1)
            traced = work.connection.pgconn
            traced.trace(trace.fileno())
            side(new_messages(1), 1)
            traced.untrace()
            trace.seek(0)
            counts.append(trace.read().count(b"ReadyForQuery"))
    return sorted(counts)[10]


def megabytes_after(count: int) -> float:
    for _ in range(count // 1000):
        flavor.with_runner(new_messages(1000, fail_every=100))
    pages = int(Path("/proc/self/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE") / 2 ** 20


logging.getLogger("idem_inbox").setLevel(logging.ERROR)
flavor: Threads | Tasks = Threads() if FLAVOR == "threads" else Tasks()
admin.execute("SELECT idem_register(%s), idem_set_schedule(%s, '1 s')", [FLAVOR, FLAVOR])
ours, plain = [], []
for number in range(ROUNDS):
    if number % 2:
        plain.append(rate(flavor.bare))
    ours.append(rate(flavor.with_runner))
    if not number % 2:
        plain.append(rate(flavor.bare))
ratio = median(a / b for a, b in zip(ours, plain, strict=True))
drains = [(drain_rate(), rate(flavor.with_runner)) for _ in range(3)]
print(f"| {FLAVOR} | {round_trips(flavor.with_runner)} | {round_trips(flavor.bare)}"
      f" | {median(ours):,.0f} | {median(plain):,.0f} | {ratio:.2f}"
      f" | {median(drain for drain, _ in drains):,.0f}"
      f" | {median(drain / live for drain, live in drains):.2f}"
      f" | {megabytes_after(FEW):.1f}, {megabytes_after(MANY - FEW):.1f} |")
flavor.stop()
