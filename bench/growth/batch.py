"""Prints the processor time that Python's handle() takes for a batch, and for ten times as many.

The runner does not poll, as on a host that freezes it between calls.  The argument is the database.
"""

import asyncio
import sys
import time

from idem_inbox import Message
from idem_inbox.psycopg import AsyncRunner

WARM_UP, ORDINARY, LARGE = 50, 500, 5000


async def _handler(_transaction: object, _message: Message) -> None:
    pass


async def _measure(database: str) -> None:
    async with AsyncRunner(database, "batch", _handler, polling=False) as runner:
        for size in (WARM_UP, ORDINARY, LARGE):
            began = time.process_time()
            await asyncio.gather(
                *(runner.handle(Message(f"{size}-{n}", b"x")) for n in range(size))
            )
            if size != WARM_UP:
                print(time.process_time() - began)


if __name__ == "__main__":
    asyncio.run(_measure(sys.argv[1]))
