"""Handlers on asyncio whose tasks go on after they have ended."""
import asyncio
from contextlib import nullcontext

import psycopg
import pytest
from idem_inbox import Message, RetryLater
from idem_inbox.psycopg import AsyncInbox, AsyncRunner
from psycopg_pool import AsyncConnectionPool


async def fail(*_):
    raise KeyError


def test_a_worker_that_a_failed_handler_has_started_serves_later_ones(world):
    async def serve():
        while True:
            tx, message = await queue.get()
            await tx.execute(world.insert, [message.id])
            queue.task_done()

    async def handler(tx, message):
        if not workers:
            workers.append(asyncio.create_task(serve()))
            raise RetryLater("warming up")
        queue.put_nowait((tx, message))
        await queue.join()

    async def main():
        async with AsyncRunner("", world.name, handler, slots=1) as runner:
            for name in "abcd":
                await runner.handle(Message(name, ""))

    queue, workers = asyncio.Queue(), []
    asyncio.run(main())
    assert world.done() == list("bcd")


def test_a_pooled_session_outlasts_a_plain_failure_and_a_notification(world):
    async def notify(*_):
        tasks.append(asyncio.create_task(asyncio.sleep(60)))

    async def main():
        async with AsyncConnectionPool("", min_size=1, open=False) as pool:
            async with pool.connection() as tx:
                await tx.execute("CREATE TEMP TABLE prices ()")
            inbox = AsyncInbox(pool, world.name, attempts=1)
            handlers = {"a": notify, "b": fail, "c": lambda tx, _: tx.execute("TABLE prices")}
            return [(await inbox.process(Message(name, ""), handler)).verdict
                    for name, handler in handlers.items()]

    tasks = []
    assert asyncio.run(main()) == ["ack", "dead", "ack"]


@pytest.mark.parametrize("is_lent", [False, True])
def test_a_task_records_a_failure_through_the_callers_connection(world, is_lent):
    async def main():
        class Lender:
            def connection(self):
                return nullcontext(own)

        async def record():
            await has_verdict.wait()
            await own.execute(world.insert, ["failure"])

        async def handler(*_):
            tasks.append(asyncio.create_task(record()))
            raise KeyError

        async with (AsyncConnectionPool("", min_size=1, open=False) as pool,
                    pool.connection() as own):
            inbox = AsyncInbox(Lender() if is_lent else own, world.name, attempts=1)
            assert (await inbox.process(Message("a", ""), handler)).verdict == "dead"
            has_verdict.set()
            await tasks[0]

    has_verdict, tasks = asyncio.Event(), []
    asyncio.run(main())
    assert world.done() == ["failure"]


def test_a_write_that_is_not_awaited_commits_if_it_comes_first(world):
    async def handler(tx, message):
        tasks.append(asyncio.create_task(tx.execute(world.insert, [message.id])))

    async def main():
        async with await psycopg.AsyncConnection.connect() as connection:
            inbox = AsyncInbox(connection, world.name)
            for name in "ab":
                assert (await inbox.process(Message(name, ""), handler)).verdict == "ack"

    tasks = []
    asyncio.run(main())
    assert world.done() == ["a", "b"]
