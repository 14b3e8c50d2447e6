"""with_asyncio.py ADAPTER: the driver for Python's AsyncRunner."""
import asyncio
import json
import os
import sys
from contextlib import suppress

import protocol


async def open_adapter(name, size):
    """Returns the runner's class, its database, and a function that makes a statement of text."""
    if name == "sqlalchemy-async":
        from sqlalchemy import text
        from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine

        from idem_inbox.sqlalchemy import AsyncRunner
        engine = create_async_engine("postgresql+psycopg://", pool_size=size, max_overflow=0)
        return AsyncRunner, async_sessionmaker(engine), text
    from idem_inbox.psycopg import AsyncRunner
    if name == "asyncio-pool":
        from psycopg_pool import AsyncConnectionPool
        pool = AsyncConnectionPool(min_size=1, max_size=size, kwargs=protocol.POOLED, open=False)
        await pool.open()
        return AsyncRunner, pool, str
    return AsyncRunner, "", str


async def next_step(steps):
    """Ignores cancellation, as the worst of handlers does."""
    while True:
        with suppress(asyncio.CancelledError):
            return await steps.get()


class Driver:
    def __init__(self):
        self.tasks = {}
        self.cancel_after = {}  # the task to cancel when a call returns, before any other runs

    async def obey(self, tx, message):
        steps, last_error = asyncio.Queue(), None
        protocol.announce(message, steps)
        while (step := await next_step(steps))["do"] != "return":
            if step["do"] == "raise":
                raise protocol.error_of(step, last_error)
            last_error = await self.answer(step, tx, message)

    async def publish(self, outgoing):
        await self.obey(None, outgoing)

    async def answer(self, request, tx=None, message=None):
        try:
            protocol.reply(request, await self.perform(request, tx, message))
        except (Exception, asyncio.CancelledError) as error:
            protocol.reply_error(request, error)
            return error

    async def perform(self, request, tx, message):
        match request["do"]:
            case "create":
                kind, database, self.statement = await open_adapter(
                    sys.argv[1], request["pool"].get("size", protocol.POOL_SIZE))
                self.runner = kind(database, request["consumer"], self.obey, **request["options"],
                                   publish=self.publish if request["publishes"] else None)
            case "start" | "stop" as method:
                await getattr(self.runner, method)()
            case "handle" | "receive" as method:
                await getattr(self.runner, method)(protocol.message_of(request))
                if task := self.cancel_after.get(request["call"]):
                    task.cancel()
            case "cancel" if "after" in request:
                self.cancel_after[request["after"]] = self.tasks[request["target"]]
            case "cancel":
                self.tasks[request["target"]].cancel()
            case "slots":
                return self.runner.slots
            case "sql":
                await tx.execute(self.statement(request["statement"]))
            case "send":
                return await self.runner.send(tx, message, "out", protocol.body_of(request),
                                              request["headers"])
            case unknown:
                raise NotImplementedError(unknown)


async def main():
    driver = Driver()
    while line := await asyncio.to_thread(sys.stdin.readline):
        request = json.loads(line)
        if "key" in request:
            protocol.mailboxes[request["key"]].put_nowait(request)
        else:
            driver.tasks[request["call"]] = asyncio.create_task(driver.answer(request))
    os._exit(0)


asyncio.run(main())
