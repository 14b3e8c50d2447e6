"""Runners on the pools, session factories and event hooks of SQLAlchemy."""
import asyncio
from contextlib import suppress

import pytest
import sqlalchemy
from idem_inbox import Message
from idem_inbox.sqlalchemy import AsyncInbox, AsyncRunner, Runner
from sqlalchemy import create_engine, event, text
from sqlalchemy.exc import DBAPIError, IntegrityError
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session, scoped_session, sessionmaker
from sqlalchemy.pool import NullPool, StaticPool
from support import until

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


def audited_sessions(engine, after_error=lambda _connection: None):
    """Their listener ignores its own failure, and fails unless a handler has named a user."""
    sessions = sessionmaker(engine)

    @event.listens_for(sessions, "before_commit")
    def audit(session):
        if "user" not in session.info:
            with suppress(DBAPIError):
                session.execute(text("SELECT 1 / 0"))
            after_error(session.connection().connection)

    return sessions


def as_user(world):
    def handler(session, message):
        session.info["user"] = "billing"
        session.execute(insert(world, message))
    return handler


@pytest.mark.parametrize("rolls_back", [False, True])
@pytest.mark.parametrize("suffix", ["", "_unregistered"])
def test_a_listener_may_fail_outside_handlers(world, engine, suffix, rolls_back):
    sessions = audited_sessions(engine, lambda connection: rolls_back and connection.rollback())
    with Runner(sessions, world.name + suffix, as_user(world)) as runner:
        for name in "aab":
            runner.handle(Message(name, name))
    assert world.done() == ["a", "b"]


def test_such_a_listener_does_not_hold_up_stored_messages(world, engine):
    handler = as_user(world)
    world.sql("SELECT idem_receive('a'::text, '$name', 'x')")
    with Runner(audited_sessions(engine), world.name,
                lambda session, message: handler(session, Message(message.id, "x"))):
        until(lambda: world.done() == ["x"])


def test_a_listener_may_commit_through_the_driver(world, engine):
    class Row(sqlalchemy.orm.declarative_base()):
        __tablename__ = world.name
        id = sqlalchemy.Column(sqlalchemy.Text, primary_key=True)

    sessions = sessionmaker(engine)

    @event.listens_for(sessions, "before_commit")
    def commit_early(session):
        session.flush()
        session.connection().connection.commit()

    with Runner(sessions, world.name, lambda session, _: session.add(Row(id="x")),
                observe=world.observe) as runner:
        runner.handle(Message("a"))
    assert (world.done(), world.errors()) == (["x"], {"a": None})


def test_a_test_may_run_in_a_transaction_of_asyncpg(world):
    class Audited(Session):
        pass

    async def handler(session, message):
        await session.execute(insert(world, message))

    async def main():
        engine = create_async_engine("postgresql+asyncpg://", poolclass=StaticPool)
        sessions = sessionmaker(engine, class_=AsyncSession, sync_session_class=Audited)
        inbox = AsyncInbox(sessions, world.name)
        async with engine.connect() as connection:
            driver = (await connection.get_raw_connection()).driver_connection
            await (outer := driver.transaction()).start()
            results = [await inbox.process(Message("a", "x"), handler) for _ in range(2)]
            await outer.rollback()
        await engine.dispose()
        return [result.outcome for result in results]

    event.listen(Audited, "before_commit",
                 lambda session: session.execute(insert(world, Message("audit", None))))
    assert (asyncio.run(main()), world.done()) == (["claimed", "duplicate"], [])


def test_subclasses_of_the_sessions_outlast_a_failure_that_leaves_a_task(world):
    class Traced(AsyncSession):
        async def __aexit__(self, kind, *more):
            endings.append(kind)
            await super().__aexit__(kind, *more)

    async def handler(session, message):
        await session.execute(insert(world, message))
        if message.id == "a":
            tasks.append(asyncio.create_task(asyncio.sleep(60)))
            raise KeyError

    async def main():
        class Routing(Session):
            def get_bind(self, *_, **__):
                return connection.sync_connection

        engine = create_async_engine(URL if HAS_PSYCOPG_3 else "postgresql+asyncpg://")
        inbox = AsyncInbox(sessionmaker(class_=Traced, sync_session_class=Routing), world.name,
                           attempts=1)
        async with engine.connect() as connection:
            results = [await asyncio.create_task(inbox.process(Message(name, name), handler))
                       for name in "ab"]
        await engine.dispose()
        return [result.verdict for result in results]

    endings, tasks = [], []
    assert (asyncio.run(main()), world.done(), endings[0]) == (["dead", "ack"], ["b"], KeyError)
