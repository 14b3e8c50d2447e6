"""overhead.py ROUNDS MESSAGES: prints a table row for each kind of psycopg connection."""
import asyncio
import sys
import time
import uuid
from collections.abc import Awaitable, Callable
from statistics import median

import psycopg
from idem_inbox import Message
from idem_inbox.psycopg import AsyncInbox, Inbox

ROUNDS, MESSAGES = map(int, sys.argv[1:])
BODY = b'{"order_id": 1042, "title": "Dune", "copies": 2}'
CLAIM = "SELECT idem_claim(%s::text, %s::text, idem_fingerprint(%s::bytea), %s::interval)::text"
WORK = "INSERT INTO effect VALUES (%s)"
FINISH = "SELECT idem_finish()"

Side = Callable[[str], Awaitable[None]]


async def compare(name: str, package: Side, bare: Side) -> None:
    rates: dict[Side, list[float]] = {package: [], bare: []}
    for number in range(ROUNDS):
        for side in (package, bare) if number % 2 else (bare, package):
            ids = [str(uuid.uuid4()) for _ in range(MESSAGES)]
            started = time.perf_counter()
            for message_id in ids:
                await side(message_id)
            rates[side].append(MESSAGES / (time.perf_counter() - started))
    ratio = median(a / b for a, b in zip(rates[package], rates[bare], strict=True))
    print(f"| {name} | {median(rates[package]):,.0f} | {median(rates[bare]):,.0f} | {ratio:.2f} |")


async def compare_sync() -> None:
    connection = psycopg.connect()
    inbox = Inbox(connection, "bench")

    async def package(message_id: str) -> None:
        result = inbox.process(Message(message_id, BODY), lambda tx, m: tx.execute(WORK, [m.body]))
        assert result.outcome == "claimed"

    async def bare(message_id: str) -> None:
        with connection.transaction():
            claim = connection.execute(CLAIM, (message_id, "bench", BODY, None))
            assert claim.fetchone() == ("claimed",)
            connection.execute(WORK, [BODY])
            assert connection.execute(FINISH).fetchone() == (1,)

    with connection:
        await compare("psycopg", package, bare)


async def compare_async() -> None:
    connection = await psycopg.AsyncConnection.connect()
    inbox = AsyncInbox(connection, "bench")

    async def package(message_id: str) -> None:
        result = await inbox.process(Message(message_id, BODY),
                                     lambda tx, m: tx.execute(WORK, [m.body]))
        assert result.outcome == "claimed"

    async def bare(message_id: str) -> None:
        async with connection.transaction():
            claim = await connection.execute(CLAIM, (message_id, "bench", BODY, None))
            assert await claim.fetchone() == ("claimed",)
            await connection.execute(WORK, [BODY])
            assert await (await connection.execute(FINISH)).fetchone() == (1,)

    async with connection:
        await compare("psycopg, asyncio", package, bare)


asyncio.run(compare_sync())
asyncio.run(compare_async())
