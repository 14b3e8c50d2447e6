"""A call that is cancelled while it waits for a pool leaves that pool whole."""
import asyncio

import psycopg_pool
import pytest

from callbacks import nothing
from idem_inbox import Message
from idem_inbox.psycopg import AsyncInbox
from servers import APP, SCHEMA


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
