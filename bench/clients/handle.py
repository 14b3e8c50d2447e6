"""handle.py threads|asyncio MESSAGES: prints a warm runner's rate, and its CPU seconds for each."""
import asyncio
import sys
import time
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import Any

from idem_inbox import Message
from idem_inbox.psycopg import AsyncRunner, Runner

FLAVOR, MESSAGES = sys.argv[1], int(sys.argv[2])
SLOTS = 10
WARM_UP = 300
BODY = b'{"order_id": 1042, "title": "Dune", "copies": 2}'


def new_messages(count: int) -> Iterator[Message]:
    return iter([Message(str(uuid.uuid4()), BODY) for _ in range(count)])


def update(tx: Any, message: Message) -> Any:
    return tx.execute("UPDATE stock SET copies = copies - 1 WHERE id = %s",
                      [hash(message.id) % 1000])


@contextmanager
def measuring() -> Iterator[None]:
    started, used = time.perf_counter(), time.process_time()
    yield
    print(MESSAGES / (time.perf_counter() - started), (time.process_time() - used) / MESSAGES)


PHASES: list[tuple[Iterator[Message], AbstractContextManager[None]]] = [
    (new_messages(WARM_UP), nullcontext()), (new_messages(MESSAGES), measuring())]


def on_threads() -> None:
    def handler(tx: Any, message: Message) -> None:
        update(tx, message)

    def loop(messages: Iterator[Message]) -> None:
        for message in messages:
            runner.handle(message)

    with Runner("", FLAVOR, handler) as runner, ThreadPoolExecutor(SLOTS) as threads:
        for messages, phase in PHASES:
            with phase:
                list(threads.map(loop, [messages] * SLOTS))


async def on_asyncio() -> None:
    async def handler(tx: Any, message: Message) -> None:
        await update(tx, message)

    async def loop(messages: Iterator[Message]) -> None:
        for message in messages:
            await runner.handle(message)

    async with AsyncRunner("", FLAVOR, handler) as runner:
        for messages, phase in PHASES:
            with phase:
                await asyncio.gather(*map(loop, [messages] * SLOTS))


if FLAVOR == "threads":
    on_threads()
else:
    asyncio.run(on_asyncio())
