"""The code for psycopg and Django in docs/sql/python.md. test_recipes.py has its bad days."""
import asyncio
import itertools
import subprocess
import types
import uuid
from contextlib import closing, suppress

import pytest
from guides import form_sql, invoices, migrate, on_both_editions
from maintenance_job import check_maintenance_job
from manual import example
from network import Network
from programs import PYTHON
from psycopg import AsyncConnection, Connection, Error, IsolationLevel
from waiting import TIMEOUT

PAGE = "docs/sql/python.md"
DJANGO_SETTINGS = """
import os
from django.conf import settings
settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.postgresql",
                                          "NAME": os.environ["PGDATABASE"]}})
"""

page = types.ModuleType("page")
exec(example(PAGE, "async"), vars(page))
blocking = types.ModuleType("blocking")
exec(example(PAGE, "psycopg"), vars(blocking))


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


@on_both_editions
@pytest.mark.parametrize("autocommit", [False, True])
def test_once_keeps_the_connections_settings_and_no_write_after_a_rollback(database, autocommit):
    def work(tx: Connection) -> None:
        tx.execute("INSERT INTO invoice VALUES (current_setting('transaction_isolation'))")

    with Connection.connect(user=database.info.dbname, autocommit=autocommit) as db:
        db.isolation_level = IsolationLevel.SERIALIZABLE
        with pytest.raises(blocking.LostClaim):
            blocking.once(db, "a", "billing", lambda tx: (tx.rollback(), work(tx)))
        assert (db.autocommit, invoices(database)) == (autocommit, [])
        for has_run in True, False:
            assert (blocking.once(db, "a", "billing", work), db.autocommit) == (has_run, autocommit)
    assert invoices(database) == ["serializable"]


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


def run(coroutine):
    return asyncio.run(asyncio.wait_for(coroutine, TIMEOUT))


@on_both_editions
def test_a_failure_keeps_the_connection_if_no_new_task_is_running(database, connect):
    async def fail(tx):
        await asyncio.gather(tx.execute("SELECT 1 / 0"))

    async def fail_and_deliver():
        bystander = asyncio.create_task(asyncio.Event().wait())
        async with await connect() as db:
            with pytest.raises(Error, match="division by zero"):
                await page.once_async(db, "a", "billing", fail)
            await deliver(db, "a")
        bystander.cancel()

    run(fail_and_deliver())
    assert invoices(database) == ["a"]


@on_both_editions
@pytest.mark.parametrize("ending", ["error", "timeout", "refused commit"])
def test_a_step_that_keeps_writing_commits_nothing_after_a_failure(database, connect, ending):
    """One of its queries is running, or waiting for the connection, when the call fails."""
    database.execute("""CREATE TABLE customer (id int UNIQUE INITIALLY DEFERRED);
                        GRANT INSERT ON customer TO PUBLIC""")

    async def keep_writing(tx):
        with suppress(Error):
            while True:
                await tx.execute("INSERT INTO invoice VALUES ('late')")

    async def fail_and_deliver():
        steps, limit = [], asyncio.timeout(None)

        async def work(tx):
            steps.append(asyncio.create_task(keep_writing(tx)))
            await tx.execute("INSERT INTO customer VALUES (1), (1)")
            await asyncio.sleep(0)
            if ending == "error":
                raise KeyError("no such address")
            if ending == "timeout":
                limit.reschedule(0)
                await asyncio.wait(steps)

        db = await connect(autocommit=True)
        with pytest.raises((KeyError, TimeoutError, Error)):
            async with limit:
                await page.once_async(db, "a", "billing", work)
        assert db.closed
        # The new socket gets the old one's number, which the event loop must no longer watch.
        async with await connect() as db:
            await deliver(db, "a")
        await steps[0]

    run(fail_and_deliver())
    assert invoices(database) == ["a"]


@on_both_editions
def test_a_call_inside_a_pipeline_is_refused_but_the_work_can_use_one(database, connect):
    async def work(tx):
        async with tx.pipeline():
            await tx.execute("INSERT INTO invoice VALUES ('a')")

    async def try_both():
        async with await connect(autocommit=True) as db:
            async with db.pipeline():
                with pytest.raises(RuntimeError, match="outside a transaction or pipeline"):
                    await deliver(db, "a")
            assert await page.once_async(db, "a", "billing", work)

    run(try_both())
    assert invoices(database) == ["a"]


@on_both_editions
@pytest.mark.parametrize("autocommit", [False, True])
def test_no_other_task_can_fail_between_the_completion_and_commit(database, connect, autocommit):
    async def deliver_with_a_stray_step():
        steps = []

        async def work(tx):
            await tx.execute("INSERT INTO invoice VALUES ('a')")
            # It first runs during idem_complete(), and so is the next to get the connection.
            steps.append(asyncio.create_task(tx.execute("SELECT 1 / 0")))

        async with await connect(autocommit=autocommit) as db:
            assert await page.once_async(db, "a", "billing", work)
            with pytest.raises(Error, match="division by zero"):
                await steps[0]
            assert not await deliver(db, "a")

    run(deliver_with_a_stray_step())
    assert invoices(database) == ["a"]


@on_both_editions
def test_a_negative_integer_is_the_same_id_as_its_text(database, connect):
    async def deliver_both():
        async with await connect() as db:
            return [await deliver(db, message) for message in (-1, "-1")]

    assert run(deliver_both()) == [True, False]
    with Connection.connect(user=database.info.dbname) as db:
        assert blocking.once(db, -2, "billing", lambda _: None)
        assert not blocking.once(db, "-2", "billing", lambda _: None)
    run_with_django(example(PAGE, "django") + """
assert [once(message, "billing", list) for message in (-3, "-3")] == [True, False]""")


@on_both_editions
def test_psycopg_can_pass_a_uuid_and_a_list_without_a_cast(database):
    message = uuid.uuid4()
    with database.transaction():
        assert database.value("SELECT inbox.idem_claim(%s, %s)", message, "billing") == "claimed"
        assert database.value("SELECT inbox.idem_complete(%s, %s)", message, "billing")
    with database.transaction():
        assert database.rows("SELECT * FROM inbox.idem_claim_many(%s, %s)", [str(message), "z"],
                             "billing") == [(str(message), "duplicate"), ("z", "claimed")]
        assert database.value("SELECT inbox.idem_complete(%s, %s)", "z", "billing")


def run_with_django(code):
    subprocess.run([PYTHON, "-c", DJANGO_SETTINGS + code], check=True, timeout=TIMEOUT)


@pytest.mark.parametrize("library", ["psycopg", "django"])
def test_each_call_of_the_job_has_a_transaction_of_its_own(create_database, server, library):
    with closing(create_database(edition=None)) as database:
        database.execute(form_sql("starter"))
        check_maintenance_job(database, server, "inventory", {
            "psycopg": lambda: exec(example(PAGE, "maintenance"), {}),
            "django": lambda: run_with_django(
                example(PAGE, "django-maintenance") + "Command().handle()")}[library])
