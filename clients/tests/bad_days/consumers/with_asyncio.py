"""The Python package's consumer with an async handler. ../trial.py describes the handler."""
import asyncio
import json
import os
import signal
import sys
from contextlib import suppress
from urllib.request import urlopen

from idem_inbox.psycopg import AsyncRunner
from idem_inbox.rabbitmq import consume

queue = sys.argv[1]


async def handle(tx, message):
    await tx.execute("INSERT INTO effect VALUES (%s, %s)", [queue, message.id])
    await runner.send(tx, message, f"{queue}.out", message.id)
    body = json.loads(message.body)
    if "call" in body:
        await asyncio.to_thread(lambda: urlopen(body["call"]).close())
    match body.get("then"):
        case "fail":
            raise LookupError("no such tenant")
        case "crash":
            os.kill(os.getpid(), signal.SIGKILL)
        case "hang":
            # Only once: asyncio.run() cannot return while a task ignores every cancellation.
            with suppress(asyncio.CancelledError):
                await asyncio.Event().wait()
            await asyncio.Event().wait()


limit = os.environ.get("TIME_LIMIT")
options = {"time_limit": float(limit), "grace": float(limit)} if limit else {}
runner = AsyncRunner("", queue, handle, **options)
consume(os.environ["AMQP_URL"], queue, runner)
