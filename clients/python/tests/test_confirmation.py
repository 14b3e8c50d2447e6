"""Under SQLAlchemy, the server confirms each commit. test_hooks.py tries every listener."""
import contextlib

import pytest
import sqlalchemy.orm
from sqlalchemy import event, text

import idem_inbox.sqlalchemy
from drivers import HAS_ASYNCPG, SQLALCHEMY_2
from idem_inbox import InvalidMessage, Message
from servers import EXTENSION, SCHEMA

WRITE = "INSERT INTO effect VALUES ('a')"


@pytest.fixture
def make_engine():
    def make(**options):
        engine = sqlalchemy.create_engine(
            f"postgresql+psycopg{'' if SQLALCHEMY_2 else 2}://app@/{EXTENSION}", **options)
        afterwards.callback(engine.dispose)
        return engine

    with contextlib.ExitStack() as afterwards:
        yield make


def inbox_on(engine, world):
    return idem_inbox.sqlalchemy.Inbox(sqlalchemy.orm.sessionmaker(engine), world.consumer,
                                       schema=SCHEMA, pause=0)


def expect_parked(world):
    [(is_retried, error)] = world.letters().values()
    assert (is_retried, world.effects()) == (False, [])
    assert "has not confirmed the commit" in error


def test_it_ends_its_transaction_and_leaves_the_connections_options(make_engine, world):
    def handler(session, _message):
        seen.append(session.execute(text(
            "SELECT pg_backend_pid(), current_setting('transaction_isolation')")).one())

    seen, inbox = [], inbox_on(make_engine(isolation_level="REPEATABLE READ"), world)
    for key in range(10):  # psycopg uses a pipeline once it has prepared the question
        assert inbox.process(Message(key), handler).outcome == "claimed"
    [(pid, isolation)] = set(seen)
    last = world.value(f"SELECT query FROM pg_stat_activity WHERE pid = {pid} AND state = 'idle'")
    assert (isolation, last) == ("repeatable read", "COMMIT")


def test_an_engine_with_execution_options_works(make_engine, world):
    engine = make_engine().execution_options(isolation_level="REPEATABLE READ")
    result = inbox_on(engine, world).process(Message("a"), lambda tx, _: tx.execute(text(WRITE)))
    assert (result.outcome, world.effects()) == ("claimed", ["a"])


def test_a_warm_connection_notices_a_rollback(make_engine, world):
    @event.listens_for(engine := make_engine(), "commit")
    def ignore_error(connection):
        if connection.info.pop("is_spoiled", False):
            with contextlib.suppress(Exception):
                connection.connection.cursor().execute("SELECT 1 / 0")

    def handler(session, message):
        session.connection().info["is_spoiled"] = message.id == 10

    inbox = inbox_on(engine, world)
    verdicts = [inbox.process(Message(key, ""), handler).verdict for key in range(12)]
    assert verdicts == ["ack"] * 10 + ["dead", "ack"]
    expect_parked(world)


def test_a_second_connection_is_confirmed_before_the_claim_commits(make_engine, world):
    def handler(session, message):
        runs.append(message.id)
        session.connection(bind_arguments={"bind": second}).execute(text(WRITE))

    @event.listens_for(second := make_engine(), "commit")
    def ignore_error(connection):
        with contextlib.suppress(Exception):
            connection.connection.cursor().execute("SELECT 1 / 0")

    runs = []
    result = inbox_on(make_engine(), world).process(Message("a", ""), handler)
    assert (result.verdict, runs) == ("dead", ["a"])
    expect_parked(world)


def test_no_handler_of_an_unconfirmed_batch_runs_again(make_engine, world):
    @event.listens_for(engine := make_engine(), "commit")
    def roll_back(connection):
        if connection.info.pop("has_handler", False):
            connection.connection.cursor().execute("ROLLBACK")

    def handler(session, message):
        runs.append(message.id)
        session.connection().info["has_handler"] = True

    runs, inbox = [], inbox_on(engine, world)
    inbox.process(Message("known", ""), lambda *_: None)
    results = inbox.process_batch([Message(key, "") for key in ("a", "known", "b")], handler)
    assert ([each.verdict for each in results], runs) == (["dead", "ack", "dead"], ["a", "b"])


def test_an_abandoned_attempt_does_not_prove_that_a_failure_was_stored(make_engine, world):
    @event.listens_for(engine := make_engine(), "commit")
    def roll_back_once(connection):
        if failures and failures.pop():
            connection.connection.cursor().execute("ROLLBACK")

    def handler(_session, _message):
        failures.append(True)
        raise InvalidMessage("planned")

    failures = []
    world.execute("SELECT idem_begin('a', $consumer)")
    world.execute("SELECT idem_abandon('a', $consumer, 1)")
    with idem_inbox.sqlalchemy.Runner(sqlalchemy.orm.sessionmaker(engine), world.consumer, handler,
                                      polling=False) as runner:
        runner.handle(Message("a", ""))
    assert (failures, list(world.letters())) == ([], ["a"])


@pytest.mark.skipif(not HAS_ASYNCPG, reason="needs asyncpg")
@pytest.mark.parametrize("rig", ["asyncpg-portable"], indirect=True)
def test_a_commit_that_only_releases_a_savepoint_is_parked(rig, world):
    async def leave_transaction():
        async with rig.database.kw["bind"].connect() as connection:
            await (await connection.get_raw_connection()).driver_connection.transaction().start()

    rig.start(world.consumer, lambda tx, _: rig.sql(tx, WRITE), polling=False)
    rig.run(leave_transaction())
    rig.handle(Message("a", ""))
    expect_parked(world)
