"""relay.py ROUNDS MESSAGES: prints the rows of ../relay.sh's table."""
import asyncio
import random
import sys
import time
from collections.abc import Callable
from statistics import median

import psycopg
from idem_inbox.psycopg import AsyncRelay
from idem_inbox.relay_command.options import Options
from idem_inbox.relay_command.sender import SenderRelay

ROUNDS, MESSAGES = map(int, sys.argv[1:])
ENQUEUE = """SELECT count(idem_enqueue_text('web', 'orders', repeat('x', 200), NULL,
                                            mod(n, 1000)::text)) FROM generate_series(1, %s) n"""
INSERT = """INSERT INTO plain_outbox (destination, body)
            SELECT 'orders', repeat('x', 200)::bytea FROM generate_series(1, %s)"""
DELETE = """DELETE FROM plain_outbox WHERE id = ANY (ARRAY(
                SELECT id FROM plain_outbox ORDER BY id LIMIT 100 FOR UPDATE SKIP LOCKED))
            RETURNING *"""
RELAYS: dict[str, Callable[[], AsyncRelay]] = {
    "`idem-inbox relay`": lambda: SenderRelay("web", Options(
        senders=["web"], destinations=None, broker="", exchange="", database="", schema=None,
        concurrency=100, health=None)),
    "`AsyncRelay`": lambda: AsyncRelay("", "web"),
}

database = psycopg.connect(autocommit=True)


class Broker:
    def __init__(self) -> None:
        self._confirmations = asyncio.Semaphore(0)

    async def publish(self, _message: object) -> None:
        await asyncio.sleep(random.uniform(0.001, 0.005))
        self._confirmations.release()

    async def seconds_for(self, count: int) -> float:
        started = time.monotonic()
        for _ in range(count):
            await self._confirmations.acquire()
        return time.monotonic() - started


async def hand_written_rate() -> float:
    database.execute(INSERT, [MESSAGES])
    broker = Broker()
    async with await psycopg.AsyncConnection.connect() as connection:
        seconds = asyncio.create_task(broker.seconds_for(MESSAGES))
        while rows := await (await connection.execute(DELETE)).fetchall():
            await asyncio.gather(*map(broker.publish, rows))
            await connection.commit()
    return MESSAGES / await seconds


async def rate(relay: AsyncRelay) -> float:
    database.execute(ENQUEUE, [MESSAGES])
    broker = Broker()
    relay.set_default_publisher(broker.publish)
    async with relay:
        return MESSAGES / await broker.seconds_for(MESSAGES)


async def latency(relay: AsyncRelay) -> float:
    broker, seconds = Broker(), []
    relay.set_default_publisher(broker.publish)
    async with relay:
        for _ in range(21):
            await asyncio.sleep(random.uniform(0, 0.5))
            database.execute(ENQUEUE, [1])
            seconds.append(await broker.seconds_for(1))
    return median(seconds)


async def main() -> None:
    plain = []
    rates: dict[str, list[float]] = {name: [] for name in RELAYS}
    for _ in range(ROUNDS):
        database.execute("TRUNCATE plain_outbox")
        plain.append(await hand_written_rate())
        for name, make in RELAYS.items():
            database.execute("TRUNCATE idem_outbox")
            rates[name].append(await rate(make()))
    print(f"| hand-written | {median(plain):.0f} | 1.00 | |")
    for name, make in RELAYS.items():
        print(f"| {name} | {median(rates[name]):.0f} | {median(rates[name]) / median(plain):.2f} |"
              f" {1000 * await latency(make()):.0f} |")


asyncio.run(main())
