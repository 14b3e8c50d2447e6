"""with_asyncio.py ADAPTER: the driver for Python's AsyncRunner."""
import asyncio
import json
import os
import sys
from contextlib import asynccontextmanager, suppress
from functools import partial

import protocol
from psycopg import AsyncConnection

from idem_inbox import Message

ENGINES = {"sqlalchemy-async": "postgresql+psycopg://", "asyncpg": "postgresql+asyncpg://"}


async def open_adapter(name, size):
    """Returns the adapter's module, its database, and what makes a statement of text."""
    if name in ENGINES:
        from sqlalchemy import text
        from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine

        import idem_inbox.sqlalchemy as module
        engine = create_async_engine(ENGINES[name], pool_size=size, max_overflow=0)
        return module, async_sessionmaker(engine), text
    import idem_inbox.psycopg as module
    if name == "asyncio-pool":
        from psycopg_pool import AsyncConnectionPool
        pool = AsyncConnectionPool(min_size=1, max_size=size, kwargs=protocol.POOLED, open=False)
        await pool.open()
        return module, pool, str
    return module, "", str


@asynccontextmanager
async def transaction(name, database):
    if name in ENGINES:
        async with database.begin() as session:
            yield session
    else:
        async with await AsyncConnection.connect() as connection:
            yield connection


async def nothing(*_):
    pass


async def act(request, _message):
    return protocol.action_result(request)


async def next_step(steps):
    """Ignores cancellation, as the worst of handlers does."""
    while True:
        with suppress(asyncio.CancelledError):
            return await steps.get()


class Driver:
    def __init__(self):
        self.tasks = {}
        self.cancel_after = {}  # the task to cancel when a call returns, before any other runs

    async def handler(self, tx, message):
        await self.obey("try", protocol.describe(message), tx, message)

    async def on_outgoing(self, event, outgoing):
        return await self.obey(event, protocol.describe(outgoing))

    async def obey(self, event, fields, tx=None, message=None):
        steps, last_error = asyncio.Queue(), None
        protocol.announce(event, steps, fields)
        while (step := await next_step(steps))["do"] != "return":
            if step["do"] == "raise":
                raise protocol.error_of(step, last_error)
            last_error = await self.answer(step, tx, message)
        return protocol.value_of(step)

    async def answer(self, request, tx=None, message=None):
        protocol.enter_context(request)
        try:
            protocol.reply(request, await self.perform(request, tx, message))
        except (Exception, asyncio.CancelledError) as error:
            protocol.reply_error(request, error)
            return error

    async def perform(self, request, tx, message):
        match request["do"]:
            case "create":
                await self.create(request)
            case "start" | "stop" as method:
                await getattr(self.runner, method)(**protocol.start_options(request))
            case "run_due":
                return await self.runner.run_due(request["seconds"])
            case "start_rival":
                handler = partial(self.handler) if request.get("same_code") else nothing
                name = request.get("consumer", self.runner.consumer)
                await self.module.AsyncRunner(self.database, name, handler).start()
            case "start_relay":
                await self.module.AsyncRelay(self.database, request["sender"],
                                             effects=self.effects).start()
            case "handle" | "receive" as method:
                await getattr(self.runner, method)(protocol.message_of(request))
                if task := self.cancel_after.get(request["call"]):
                    task.cancel()
            case "cancel" if "after" in request:
                self.cancel_after[request["after"]] = self.tasks[request["target"]]
            case "cancel":
                self.tasks[request["target"]].cancel()
            case "try_once":
                result = await self.runner.try_once(protocol.message_of(request))
                return protocol.describe_try(result)
            case "transaction":
                async with transaction(sys.argv[1], self.database) as own:
                    await self.obey("transaction", {"call": request["call"]}, own)
            case "process":
                on_path = {"schema": None} if request.get("on_path") else {}
                async with self.own_loop(publish=self.publish, **on_path) as self.sender:
                    result = await self.sender.process(protocol.message_of(request), self.handler)
                    return result.verdict
            case "sweep":
                async with self.own_loop(publish=partial(self.on_outgoing, "publish")) as inbox:
                    return await inbox.sweep(0)
            case "spoil_commit":
                await tx.run_sync(protocol.spoil_commit)
            case "sql":
                async with asyncio.timeout(request.get("timeout")):
                    await tx.execute(self.statement(request["statement"]))
            case "branch":
                branch = self.obey("branch", {}, tx, message)
                self.tasks[request["call"]] = asyncio.create_task(branch)
            case "send" if "sender" in request:
                return await self.module.send_async(tx, request["sender"], schema=self.schema,
                                                    **protocol.outgoing_of(request))
            case "send":
                return await self.sender.send(tx, message, **protocol.outgoing_of(request))
            case "act":
                async with await AsyncConnection.connect() as other:
                    inbox = self.module.AsyncInbox(other, request["consumer"], schema=self.schema)
                    return (await inbox.act(Message(request["id"]), partial(act, request))).outcome
            case _:
                return protocol.use_member(self.runner, request)

    async def create(self, request):
        self.module, self.database, self.statement = await open_adapter(
            sys.argv[1], request["pool"].get("size", protocol.POOL_SIZE))
        name, options = request["consumer"], protocol.options_of(request, self.on_outgoing)
        self.schema, self.effects = options.get("schema"), options.get("effects")
        self.publish = options.get("publish")
        if request.get("relay"):
            self.runner = self.module.AsyncRelay(self.database, name, **options)
        else:
            self.runner = self.module.AsyncRunner(self.database, name, self.handler, **options)
        self.consumer, self.sender = name, self.runner

    @asynccontextmanager
    async def own_loop(self, **options):
        options = {"schema": self.schema or protocol.SCHEMA, "pause": 0} | options
        if self.database:
            yield self.module.AsyncInbox(self.database, self.consumer, **options)
        else:
            async with await AsyncConnection.connect(autocommit=True) as connection:
                yield self.module.AsyncInbox(connection, self.consumer, **options)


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
