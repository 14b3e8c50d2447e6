"""An engine that borrows from psycopg's pool, so that closing a connection gives it back."""
import inspect

import psycopg_pool
import pytest
import sqlalchemy.ext.asyncio
import sqlalchemy.orm

from callbacks import wait_until
from idem_inbox import Message
from runners import AsyncSessions, Sessions
from servers import EXTENSION

SIZE = 3
POOL = {"min_size": SIZE, "close_returns": True, "open": False}

pytestmark = pytest.mark.skipif(
    "close_returns" not in inspect.signature(psycopg_pool.ConnectionPool).parameters,
    reason="needs psycopg_pool 3.3")


class Borrowing(Sessions):
    def open(self):
        self.pool = self.closing.enter_context(psycopg_pool.ConnectionPool(self.conninfo, **POOL))
        return sqlalchemy.orm.sessionmaker(sqlalchemy.create_engine(
            "postgresql+psycopg://", poolclass=sqlalchemy.NullPool, creator=self.pool.getconn))


class AsyncBorrowing(AsyncSessions):
    def open(self):
        self.pool = psycopg_pool.AsyncConnectionPool(self.conninfo, **POOL)
        self.run(self.pool.open())
        self.closing.callback(lambda: self.run(self.pool.close()))
        return sqlalchemy.ext.asyncio.async_sessionmaker(sqlalchemy.ext.asyncio.create_async_engine(
            "postgresql+psycopg://", poolclass=sqlalchemy.NullPool,
            async_creator=self.pool.getconn))


@pytest.fixture(params=[Borrowing, AsyncBorrowing])
def borrowing(request):
    rig = request.param(EXTENSION)
    with rig.closing:
        yield rig


@pytest.mark.parametrize("accident", ["SET default_transaction_read_only = on",
                                      "SELECT pg_terminate_backend(pg_backend_pid())"])
def test_bad_connections_are_replaced_and_the_pool_keeps_its_size(borrowing, world, accident):
    async def handler(tx, message):
        if message.body and message.try_number == 1:
            await borrowing.sql(tx, accident)
        else:
            await borrowing.sql(tx, "INSERT INTO effect VALUES (%s)", message.id)

    borrowing.start(world.consumer, handler, slots=2)
    for number in range(2 * SIZE):
        borrowing.handle(Message(number, "has an accident"))
    borrowing.handle(Message("after"))
    assert "after" in world.effects()
    borrowing.stop(borrowing.runner)
    wait_until(lambda: borrowing.pool.get_stats()["pool_available"] == SIZE)
