"""parking.py threads|asyncio FILE: hands the file to a handler that fails, for parking.sh."""
import asyncio
import logging
import sys
from pathlib import Path

from idem_inbox import Message, UnstorableMessage
from idem_inbox.psycopg import AsyncRunner, Runner

TIME_LIMIT = 600


def fail(tx: object, message: Message) -> None:
    raise RuntimeError("planned failure")


async def fail_on_asyncio(tx: object, message: Message) -> None:
    fail(tx, message)


async def handle_on_asyncio(message: Message) -> None:
    async with AsyncRunner("", "bench", fail_on_asyncio, time_limit=TIME_LIMIT) as runner:
        await runner.handle(message)


def main(flavor: str, file: str) -> None:
    logging.disable()
    message = Message("large", Path(file).read_bytes(), redelivered=True)
    try:
        if flavor == "asyncio":
            asyncio.run(handle_on_asyncio(message))
        else:
            with Runner("", "bench", fail, time_limit=TIME_LIMIT) as runner:
                runner.handle(message)
    except UnstorableMessage:
        print("refused")
    else:
        print("parked")


main(*sys.argv[1:])
