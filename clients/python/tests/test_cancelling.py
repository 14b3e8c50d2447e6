"""A cancelled call leaves its pool whole, and no query running."""
import asyncio

import psycopg_pool
import pytest
from sqlalchemy import text
from sqlalchemy.ext.asyncio import create_async_engine

from callbacks import nothing
from drivers import HAS_ASYNCPG, async_sessions
from idem_inbox import Message, sqlalchemy
from idem_inbox.psycopg import AsyncInbox
from servers import APP, EXTENSION, SCHEMA


def test_a_cancelled_call_of_an_inbox_costs_its_pool_no_connection(world):
    async def main():
        async with psycopg_pool.AsyncConnectionPool(APP, min_size=1, open=False) as pool:
            inbox = AsyncInbox(pool, world.consumer, schema=SCHEMA)
            async with pool.connection():
                waiting = asyncio.create_task(inbox.process(Message("a"), nothing))
                while not pool.get_stats()["requests_waiting"]:
                    await asyncio.sleep(0.01)
                waiting.cancel()
                with pytest.raises(asyncio.CancelledError):
                    await waiting
            return await inbox.process(Message("a"), nothing)

    assert asyncio.run(main()).outcome == "claimed"


async def until_waiting(world, count):
    async with asyncio.timeout(20):
        while world.value("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'"
                          " AND objid = 4 AND NOT granted") != count:
            await asyncio.sleep(0.01)


@pytest.mark.skipif(not HAS_ASYNCPG, reason="needs asyncpg")
@pytest.mark.parametrize("how", ["call", "again and again", "query", "runner", "command_timeout"])
def test_a_cancelled_query_ends_on_the_server_with_asyncpg(world, how):
    async def handler(tx, _message):
        await tx.execute(text("INSERT INTO effect VALUES ('a')"))
        if not queries:
            queries.append(asyncio.create_task(tx.execute(text("SELECT pg_advisory_xact_lock(4)"))))
            try:
                await queries[0]
            except asyncio.CancelledError:
                if how in ("query", "runner"):
                    raise TimeoutError from None
                raise

    async def main():
        engine = create_async_engine(
            f"postgresql+asyncpg://app@/{EXTENSION}", pool_size=3, max_overflow=0,
            connect_args={how: 3} if how == "command_timeout" else {})
        sessions, message = async_sessions(engine), Message("a", "")
        inbox = sqlalchemy.AsyncInbox(sessions, world.consumer, schema=SCHEMA, pause=0)
        runner = sqlalchemy.AsyncRunner(sessions, world.consumer, handler, polling=False, slots=1)
        call = asyncio.create_task(
            runner.handle(message) if how == "runner" else inbox.process(message, handler))
        try:
            await until_waiting(world, 1)
            if how != "command_timeout":
                (queries[0] if how in ("query", "runner") else call).cancel()
            while how == "again and again" and not queries[0].done():  # as AnyIO does
                await asyncio.sleep(0)
                call.cancel()
            await until_waiting(world, 0)
        finally:
            world.execute("SELECT pg_advisory_unlock(4)")
            await asyncio.wait([call])
            await runner.stop()
        assert call.cancelled() == (how in ("call", "again and again"))
        assert (await inbox.process(message, handler)).verdict == "ack"
        async with asyncio.timeout(20):
            while not world.effects():  # the runner has stored it
                await inbox.retry_due(handler)
        assert engine.pool.checkedout() == 0
        await engine.dispose()

    queries = []
    world.hurry()
    world.execute("SELECT pg_advisory_lock(4)")
    asyncio.run(main())
    assert world.effects() == ["a"]
