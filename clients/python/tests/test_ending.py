"""A handler that ends its own transaction."""
import asyncio
import contextlib
from concurrent.futures import ThreadPoolExecutor

import django.db
import psycopg
import pytest
import sqlalchemy

from callbacks import nothing
from conftest import World
from drivers import Alchemy, Django, resolved
from idem_inbox import InvalidMessage, Message, UsageError
from idem_inbox.psycopg import AsyncInbox, Inbox, Runner
from servers import APP, EXTENSION, SCHEMA

WRITE = "INSERT INTO effect VALUES ('a')"


def test_an_inbox_parks_it_until_it_uses_a_savepoint(driver, world):
    async def handler(tx, message):
        runs.append(message.id)
        for statement in statements:
            await resolved(driver.execute(tx, statement))
        await resolved(inbox.send(tx, message, "out", "body"))

    inbox, runs, statements = driver.inbox(world.consumer), [], ["ROLLBACK"]
    verdicts = [driver.run(inbox.process(Message("a", "body"), driver.callback(handler))).verdict
                for _ in range(2)]
    assert (verdicts, runs) == (["dead", "ack"], ["a"])
    assert [is_retried for is_retried, _ in world.letters().values()] == [False]

    statements = ["SAVEPOINT own", WRITE, "ROLLBACK TO own", WRITE]
    world.execute("SELECT idem_replay($consumer)")
    assert driver.run(inbox.retry_due(driver.callback(handler))) == 1
    assert world.effects() == ["a"]


def test_a_write_after_a_rollback_is_refused(driver, world, call):
    async def handler(tx, _message):
        await resolved(driver.execute(tx, "ROLLBACK"))
        with contextlib.suppress(Exception):
            await resolved(driver.execute(tx, WRITE))
        raise ConnectionError

    assert call("process", Message("a", "body"), handler).state == "parked"
    assert world.effects() == []
    assert call("process", Message("b"), nothing).outcome == "claimed"


@pytest.mark.parametrize("driver", ["psycopg-extension"], indirect=True)
def test_a_send_after_a_rollback_is_refused_like_a_write(driver, world):
    """It does not pass through the handler's handle of the connection."""
    def handler(tx, message):
        tx.execute("ROLLBACK")
        with contextlib.suppress(Exception):
            inbox.send(tx, message, "out", "body")
        raise ConnectionError

    inbox = driver.inbox(world.consumer)
    assert inbox.process(Message("a", "body"), handler).state == "parked"


@pytest.mark.parametrize("driver", ["sqlalchemy-portable"], indirect=True)
@pytest.mark.parametrize("values, options", [([(1,), (2,)], {}), (None, {"no_parameters": True})])
def test_a_session_refuses_every_kind_of_statement(driver, world, call, values, options):
    async def handler(session, _message):
        connection = session.connection()
        connection.exec_driver_sql("ROLLBACK")
        connection.exec_driver_sql("INSERT INTO effect VALUES (%s)" if values else WRITE, values,
                                   options)
        raise ConnectionError

    assert (call("process", Message("a", "body"), handler).state, world.effects()) == ("parked", [])


def test_an_engines_first_handler_does_not_disturb_another_threads_statement(world: World) -> None:
    """SQLAlchemy raises an error if a listener is added while it is calling those of that event."""
    def listener(_cursor: object, statement: str, *_: object) -> None:
        if statement == "SELECT 7":
            results.append(thread.submit(inbox.process, Message("a"), lambda *_: None).result())

    with (contextlib.closing(Alchemy(EXTENSION)) as driver, ThreadPoolExecutor() as thread,
          driver.database() as session):
        inbox, results = driver.inbox(world.consumer), []
        sqlalchemy.event.listen(driver.engine, "do_execute", listener)
        assert driver.execute(session, "SELECT 7").scalar() == 7
    assert [result.outcome for result in results] == ["claimed"]


def test_a_task_that_waits_behind_a_rollback_is_refused(world):
    async def handler(tx, _message):
        await asyncio.gather(tx.execute("ROLLBACK"), tx.execute(WRITE))

    async def main():
        async with await psycopg.AsyncConnection.connect(APP, autocommit=True) as connection:
            inbox = AsyncInbox(connection, world.consumer, schema=SCHEMA)
            return await inbox.process(Message("a", "body"), handler)

    assert (asyncio.run(main()).state, world.effects()) == ("parked", [])


@pytest.mark.parametrize("driver", ["django-extension"], indirect=True)
def test_a_handler_may_add_an_execute_wrapper_for_good(driver, call):
    def wrapper(execute, *arguments):
        return execute(*arguments)

    async def handler(tx, _message):
        tx.execute_wrappers.append(wrapper)

    call("process", Message("a"), handler)
    wrappers = django.db.connections[driver.edition].execute_wrappers
    assert wrappers == [wrapper]
    wrappers.clear()


async def end(driver, tx, method):
    await resolved(getattr(django.db.transaction, method)(tx.alias) if isinstance(driver, Django)
                   else getattr(tx, method)())


@pytest.mark.parametrize("error, verdict", [(ConnectionError, "retry"), (InvalidMessage, "dead")])
def test_a_handler_that_rolls_back_and_rethrows_fails_with_its_own_error(
        driver, world, call, error, verdict):
    async def handler(tx, _message):
        try:
            await resolved(driver.execute(tx, WRITE))
            raise error
        except error:
            await end(driver, tx, "rollback")
            raise

    result = call("process", Message("a", "body"), handler)
    assert (result.verdict, type(result.error), world.effects()) == (verdict, error, [])
    assert world.value("SELECT count(*) FROM idem_letter JOIN idem_consumer USING (consumer_id)"
                       " WHERE name = $consumer") == 1


def test_a_rollback_hides_no_refused_commit(driver, call):
    async def handler(tx, _message):
        try:
            await end(driver, tx, "commit")
        except Exception:
            await end(driver, tx, "rollback")
            raise

    with pytest.raises(UsageError, match="must not commit"):
        call("process", Message("a", "body"), handler)


@pytest.mark.parametrize("driver", ["psycopg-extension", "django-extension"], indirect=True)
def test_a_refusal_is_not_blamed_on_an_unrelated_error(driver, call):
    async def rolls_back(tx, _message):
        await end(driver, tx, "rollback")

    async def commits(tx, _message):
        try:
            raise KeyError
        except KeyError:
            await end(driver, tx, "commit")

    try:
        raise InvalidMessage("of the caller's previous message")
    except InvalidMessage:
        for handler in (rolls_back, commits):
            with pytest.raises(UsageError, match="must not commit"):
                call("process", Message("a", "body"), handler)


def test_without_the_guard_a_commit_is_reported_and_its_body_kept(world):
    def handler(tx, _message):
        tx.execute(WRITE)
        tx.execute("COMMIT")

    unguarded = f"{APP} options='-c idem_inbox.require_finish=off'"
    with Runner(unguarded, world.consumer, handler) as runner:
        runner.handle(Message("runner", "runner"))
    with psycopg.connect(unguarded) as connection, pytest.raises(UsageError, match="not commit"):
        Inbox(connection, world.consumer, schema=SCHEMA).process(Message("inbox", "inbox"), handler)
    assert (world.effects(), world.dead()) == (["a", "a"], ["inbox", "runner"])
