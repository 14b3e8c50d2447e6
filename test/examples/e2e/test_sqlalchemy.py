"""The bad days that only the functions for SQLAlchemy in docs/sql/python.md can meet.

test_recipes.py has the others. Most work here is blocking, and gets to asyncio by run_sync().
"""
import asyncio
import itertools
import types
import uuid
from contextlib import contextmanager, suppress

import pytest
from guides import invoices, migrate
from manual import example
from settings import EDITION
from sqlalchemy import create_engine, event, exc, orm, text
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from test_python_guide import cancel_at

page = types.ModuleType("page")
for name in "sqlalchemy", "sqlalchemy-async":
    exec(example("docs/sql/python.md", name), vars(page))

BLOCKING, ASYNCIO = ["psycopg", "psycopg2"], ["psycopg_async", "asyncpg"]
on_asyncio = pytest.mark.parametrize("driver", ASYNCIO)


@orm.registry().mapped
class Invoice:
    __tablename__ = "invoice"
    id: orm.Mapped[str] = orm.mapped_column(primary_key=True)


class Blocking:
    def __init__(self, url, **options):
        self.engine = self.sync_engine = create_engine(url, **options)

    def deliver(self, message, work, bind=None, session_class=orm.Session, **options):
        sessions = orm.sessionmaker(bind or self.engine, class_=session_class, **options)
        return page.once(sessions, message, "billing", work)

    @contextmanager
    def transaction(self, ending):
        with self.engine.connect() as db:
            db.begin()
            yield db
            getattr(db, ending)()

    def close(self):
        self.engine.dispose()


class Asyncio:
    def __init__(self, url, **options):
        self.engine, self._runner = create_async_engine(url, **options), asyncio.Runner()
        self.sync_engine, self.run = self.engine.sync_engine, self._runner.run

    def deliver(self, message, work, bind=None, session_class=orm.Session, **options):
        sessions = async_sessionmaker(bind or self.engine, sync_session_class=session_class,
                                      **options)
        return self.run(page.once_async(sessions, message, "billing",
                                        lambda session: session.run_sync(work)))

    @contextmanager
    def transaction(self, ending):
        db = self.run(self.engine.connect().start())
        try:
            self.run(db.begin().start())
            yield db
            self.run(getattr(db, ending)())
        finally:
            self.run(db.close())

    def close(self):
        self.run(self.engine.dispose())
        self._runner.close()


@pytest.fixture
def database(create_database):
    database = migrate(create_database, EDITION)
    database.execute("ALTER TABLE invoice ADD CHECK (id <> 'refused')")
    return database


@pytest.fixture(params=BLOCKING + ASYNCIO)
def driver(request):
    return request.param


@pytest.fixture
def open_app(driver, database):
    apps = []

    def open_app(**options):
        url = f"postgresql+{driver}://{database.info.dbname}@"
        apps.append((Asyncio if driver in ASYNCIO else Blocking)(url, **options))
        return apps[-1]

    yield open_app
    for app in apps:
        app.close()


@pytest.fixture
def app(open_app):
    return open_app(pool_size=2, max_overflow=0, pool_pre_ping=True)  # A leak soon empties it.


def add(name):
    return lambda session: session.add(Invoice(id=name))


def save(session, name):
    """A helper that was written for a session of its own."""
    session.add(Invoice(id=name))
    session.commit()


def best_effort(session):
    try:
        save(session, "refused")
    except exc.IntegrityError:
        session.rollback()
    save(session, "after the rollback")


def test_an_id_is_a_string_an_integer_or_a_uuid(app):
    for message in 7, -7, 2 ** 63, uuid.uuid4():
        assert [app.deliver(copy, add("a")) for copy in (message, str(message))] == [True, False]
    for message in None, b"7", 7.0:
        with pytest.raises(TypeError, match="no message id"):
            app.deliver(message, add("a"))


def test_a_helpers_commit_only_flushes(app, database):
    def work(session):
        with session.begin():
            session.add(Invoice(id="a"))
        save(session, "b")
        assert session.scalar(text("SELECT count(*) FROM invoice")) == 2
        assert invoices(database) == []

    with pytest.raises(ZeroDivisionError):
        app.deliver("m", lambda session: (work(session), 1 / 0))
    assert (app.deliver("m", work), invoices(database)) == (True, ["a", "b"])


def test_nothing_commits_after_a_helpers_rollback(app, database):
    def before_any_flush(session):
        session.add(Invoice(id="dropped"))
        session.rollback()

    for work in best_effort, before_any_flush:
        with pytest.raises(exc.InvalidRequestError, match="permanently closed"):
            app.deliver("m", work)
    assert (app.deliver("m", add("a")), invoices(database)) == (True, ["a"])


def test_a_helper_that_closes_the_session_does_not_drop_half_of_the_work(app, database):
    with pytest.raises(exc.InvalidRequestError, match="permanently closed"):
        app.deliver("m", lambda session: (add("a")(session), session.close(), add("b")(session)))
    assert (app.deliver("m", add("a")), invoices(database)) == (True, ["a"])


def test_the_session_keeps_its_class_options_and_listeners(app, database):
    class Audited(orm.Session):
        pass

    event.listen(Audited, "before_commit", lambda session: add(session.info["user"])(session))
    assert app.deliver("m", add("a"), session_class=Audited, info={"user": "b"}, autobegin=False)
    assert invoices(database) == ["a", "b"]


def test_after_commit_listeners_run_before_the_real_commit(app, database):
    seen = []

    def work(session):
        event.listen(session, "after_commit", lambda _: seen.append(invoices(database)))
        session.add(Invoice(id="a"))

    assert (app.deliver("m", work), seen) == (True, [[]])


def test_a_session_that_routes_commits_nothing(app, open_app, database):
    class Routing(orm.Session):
        def get_bind(self, *_, **__):
            return app.sync_engine

    def work(session):
        with suppress(RuntimeError):
            session.execute(text("INSERT INTO invoice VALUES ('a')"))
        save(session, "b")

    for options in {"session_class": Routing}, {"binds": {Invoice: open_app().engine}}:
        with pytest.raises(RuntimeError, match="uses another connection"):
            app.deliver("m", add("a"), **options)
    with pytest.raises(exc.PendingRollbackError):
        app.deliver("m", work, session_class=Routing)
    assert (app.deliver("m", add("c")), invoices(database)) == (True, ["c"])


def test_an_engine_in_autocommit_mode_is_refused(open_app, database):
    with pytest.raises(exc.DBAPIError, match="did not complete"):
        open_app(isolation_level="AUTOCOMMIT").deliver("m", add("a"))
    assert invoices(database) == []


@pytest.mark.parametrize("ending", ["commit", "rollback"])
def test_an_open_transaction_survives_a_duplicate_and_caught_failures(app, database, ending):
    """A test that is rolled back binds its sessions with this mode, as SQLAlchemy's manual says."""
    with app.transaction(ending) as db:
        def deliver(message, work):
            return app.deliver(message, work, db, join_transaction_mode="create_savepoint")

        assert [deliver("a", lambda session: save(session, "a")) for _ in range(2)] == [True, False]
        for work in add("refused"), best_effort:
            with pytest.raises(exc.SQLAlchemyError):
                deliver("b", work)
        assert deliver("c", add("c"))
    assert invoices(database) == {"commit": ["a", "c"], "rollback": []}[ending]
    assert (app.deliver("a", add("a")), app.deliver("b", add("b"))) == (ending == "rollback", True)


def test_a_caught_lost_claim_fails_the_open_transaction(app, database):
    with pytest.raises(exc.PendingRollbackError), app.transaction("commit") as db:
        assert app.deliver("a", add("a"), db)
        with pytest.raises(page.LostClaim):
            app.deliver("b", lambda session: session.execute(text("ROLLBACK")), db)
    assert invoices(database) == []


def deliver_async(app, message, work):
    return page.once_async(async_sessionmaker(app.engine), message, "billing", work)


@on_asyncio
def test_a_call_survives_cancellation_at_any_await(app, database):
    def deliver(message):
        async def work(session):
            await session.execute(text("SELECT pg_sleep(0.01)"))
            await session.run_sync(save, message)

        return deliver_async(app, message, work)

    async def try_each_suspension():
        await deliver("connects")
        for number in itertools.count():
            if not await cancel_at({number}, deliver(f"{number:03}")):
                return number
            await deliver(f"{number:03}")

    cancelled = app.run(try_each_suspension())
    assert cancelled > 1
    assert invoices(database) == [*(f"{number:03}" for number in range(cancelled + 1)), "connects"]


@on_asyncio
@pytest.mark.parametrize("ending", ["error", "timeout"])
def test_a_step_that_keeps_writing_commits_nothing_after_a_failure(app, database, ending):
    async def keep_writing(session, has_written):
        with suppress(Exception):
            while True:
                await session.execute(text("INSERT INTO invoice SELECT 'late' FROM pg_sleep(0.01)"))
                await session.commit()
                has_written.set()

    async def fail():
        steps, limit, has_written = [], asyncio.timeout(None), asyncio.Event()

        async def work(session):
            steps.append(asyncio.create_task(keep_writing(session, has_written)))
            await has_written.wait()
            if ending == "error":
                raise KeyError("no such address")
            limit.reschedule(0)
            await asyncio.wait(steps)

        with pytest.raises((KeyError, TimeoutError)):
            async with limit:
                await deliver_async(app, "m", work)
        await steps[0]

    app.run(fail())
    assert database.rows("SELECT query FROM pg_stat_activity WHERE state ~ 'in transaction'") == []
    assert (app.deliver("m", add("a")), invoices(database)) == (True, ["a"])
