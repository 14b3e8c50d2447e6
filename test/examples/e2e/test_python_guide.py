"""The function for AsyncConnection in docs/sql/python.md. test_recipes.py has its bad days."""
import asyncio
import itertools
import types
from contextlib import closing

import pytest
from guides import invoices, migrate, on_both_editions
from manual import example
from network import Network
from psycopg import AsyncConnection

page = types.ModuleType("page")
exec(example("docs/sql/python.md", "async"), vars(page))


@pytest.fixture
def database(create_database, edition):
    return migrate(create_database, edition)


@pytest.fixture
def connect(server, database):
    """Its answers are slow, so that a call is suspended in each round trip."""
    with closing(Network(server.socket)) as network:
        network.latency = 0.005
        yield lambda **options: AsyncConnection.connect(
            port=network.port, user=database.info.dbname, **options)


async def deliver(db, message):
    async def work(tx):
        await tx.execute("INSERT INTO invoice VALUES (%s)", [message])
        await asyncio.sleep(0)

    return await page.once_async(db, message, "billing", work)


async def cancel_at(suspensions, call):
    """Cancels the call at the suspensions with those numbers. Returns whether it got that far."""
    @types.coroutine
    def counting():
        resume, value = call.send, None
        for number in itertools.count():
            try:
                awaited = resume(value)
            except StopIteration:
                assert number <= min(suspensions), "the call has swallowed its cancellation"
                return
            if number in suspensions:
                asyncio.current_task().cancel()
            try:
                resume, value = call.send, (yield awaited)
            except asyncio.CancelledError as error:
                resume, value = call.throw, error

    async def run():
        await counting()

    task = asyncio.create_task(run())
    await asyncio.wait([task])
    return task.cancelled() or task.result()


@on_both_editions
@pytest.mark.parametrize("autocommit", [False, True])
@pytest.mark.parametrize("again_after", [0, 1], ids=["once", "twice"])
def test_a_call_survives_cancellation_at_any_await(database, connect, autocommit, again_after):
    async def try_each_suspension():
        db = await connect(autocommit=autocommit)
        for number in itertools.count():
            message = f"{number:03}"
            if not await cancel_at({number, number + again_after}, deliver(db, message)):
                await db.close()
                return number
            if db.closed:
                db = await connect(autocommit=autocommit)
            await deliver(db, message)

    cancelled = asyncio.run(try_each_suspension())
    assert cancelled > 1
    assert invoices(database) == [f"{number:03}" for number in range(cancelled + 1)]


@on_both_editions
def test_a_second_task_on_the_connection_is_refused(database, connect):
    async def deliver_two():
        async with await connect() as db:
            return await asyncio.gather(deliver(db, "a"), deliver(db, "b"), return_exceptions=True)

    first, second = asyncio.run(deliver_two())
    assert (first, type(second), invoices(database)) == (True, RuntimeError, ["a"])
