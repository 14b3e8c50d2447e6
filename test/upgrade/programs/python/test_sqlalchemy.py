"""Runners on the pools, session factories and event hooks of SQLAlchemy."""
import asyncio

import pytest
import sqlalchemy
from idem_inbox import Message
from idem_inbox.sqlalchemy import AsyncRunner, Runner
from sqlalchemy import create_engine, event, text
from sqlalchemy.exc import IntegrityError
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session, scoped_session, sessionmaker
from sqlalchemy.pool import NullPool

HAS_PSYCOPG_3 = not sqlalchemy.__version__.startswith("1.")
URL = "postgresql+psycopg://" if HAS_PSYCOPG_3 else "postgresql+psycopg2://"
FACTORIES = {
    "sessionmaker": sessionmaker,
    "scoped": lambda engine: scoped_session(sessionmaker(engine)),
    "function": lambda engine: lambda: Session(engine),
    "options": lambda engine: sessionmaker(
        engine.execution_options(isolation_level="REPEATABLE READ")),
    "unpooled": lambda _engine: sessionmaker(create_engine(URL, poolclass=NullPool)),
}


@pytest.fixture
def engine():
    made = create_engine(URL, pool_size=3, max_overflow=0, pool_pre_ping=True)
    yield made
    made.dispose()


def insert(world, message):
    """A body that repeats fails at the commit."""
    return text(f"INSERT INTO {world.name} VALUES (:body)").bindparams(body=message.body)


@pytest.mark.parametrize("factory", FACTORIES)
def test_an_ordinary_failure_costs_the_pool_nothing(world, engine, factory, caplog):
    def handler(session, message):
        with session.begin_nested():
            session.execute(insert(world, message))

    closed = []
    event.listen(engine, "close", lambda *_: closed.append(True))
    with Runner(FACTORIES[factory](engine), world.name, handler, observe=world.observe) as runner:
        for name, body in "ax", "ax", "bx", "cy":
            runner.handle(Message(name, body))
    assert (world.done(), world.letters()) == (["x", "y"], {"b": "retrying"})
    assert isinstance(world.errors()["b"], IntegrityError) and len(caplog.records) == 1
    assert (closed, engine.pool.checkedout()) == ([], 0)
    with engine.connect() as connection:
        assert connection.info == {}


def test_hooks_enclose_the_handler(world, engine):
    sessions, late = scoped_session(sessionmaker(engine)), KeyError()

    @event.listens_for(sessions, "after_begin")
    def limit(_session, _transaction, connection):
        connection.exec_driver_sql("SET LOCAL statement_timeout = '50s'")

    @event.listens_for(sessions, "after_commit")
    def notify(session):
        if session.info.pop("notify", False):
            raise late

    def handler(session, _message):
        assert session is sessions()
        session.info["notify"] = True
        return session.scalar(text("SHOW statement_timeout"))

    with Runner(sessions, world.name, handler, observe=world.observe) as runner:
        runner.handle(Message("a"))
    [result] = world.calls[0].results
    assert (result.verdict, result.error, result.value) == ("ack", late, "50s")


@pytest.mark.parametrize("method", ["close", "rollback", "invalidate"])
def test_a_handler_that_ends_its_session_loses_nothing(world, engine, method):
    def handler(session, message):
        session.execute(insert(world, message))
        if message.id == "a":
            getattr(session, method)()

    with Runner(sessionmaker(engine), world.name, handler) as runner:
        runner.handle(Message("a", "x"))
        engine.dispose()
        runner.handle(Message("b", "y"))
    assert (world.done(), list(world.letters())) == (["y"], ["a"])


@pytest.mark.skipif(not HAS_PSYCOPG_3, reason="asyncio needs SQLAlchemy 2")
def test_an_async_engine_gets_its_connections_back(world):
    async def handler(session, message):
        await session.execute(insert(world, message))

    async def main():
        engine = create_async_engine(URL)
        async with AsyncRunner(lambda: AsyncSession(engine), world.name, handler) as runner:
            for name, body in "ax", "bx", "cy":
                await runner.handle(Message(name, body))
        assert engine.pool.checkedout() == 0
        await engine.dispose()

    asyncio.run(main())
    assert (world.done(), world.letters()) == (["x", "y"], {"b": "retrying"})
