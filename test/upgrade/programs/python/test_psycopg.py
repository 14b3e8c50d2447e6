"""What a handler may do with its connection, and which pools and roles a runner accepts."""
import contextvars
import os
from contextlib import contextmanager, suppress

import psycopg
import pytest
from idem_inbox import Message, UsageError
from idem_inbox.psycopg import Inbox, Runner
from psycopg.rows import dict_row
from psycopg_pool import ConnectionPool
from support import ignore


def savepoints(tx):
    with suppress(psycopg.DataError), tx.transaction():
        tx.execute("SELECT 1 / 0")
    with tx.transaction():
        raise psycopg.Rollback


def pipeline(tx):
    with tx.pipeline():
        tx.execute("SELECT 1")


def named_cursor(tx):
    with tx.cursor("named") as cursor:
        cursor.execute("SELECT 1").fetchall()


def copy(tx):
    with tx.cursor().copy("COPY (SELECT 1) TO STDOUT") as rows:
        list(rows)


def rollback(_tx):
    raise psycopg.Rollback


@pytest.mark.parametrize("options", [
    {"prepare_threshold": 0}, {"prepare_threshold": None, "autocommit": True},
    {"row_factory": dict_row, "cursor_factory": psycopg.ClientCursor},
], ids=["prepared", "autocommit", "factories"])
def test_a_handler_gets_an_ordinary_transaction_block(world, options):
    def deferred(tx):
        tx.execute(world.insert, ["deferred"])

    steps = {step.__name__: step for step in (
        savepoints, pipeline, named_cursor, copy, rollback, deferred, psycopg.Connection.commit)}

    def handler(tx, message):
        if message.id in steps:
            world.work(tx, message)
            steps[message.id](tx)

    with ConnectionPool("", min_size=2, kwargs=options, open=False) as pool:
        with Runner(pool, world.name, handler, observe=world.observe) as runner:
            for name in steps:
                for number in range(4):  # so that both connections have prepared the claim
                    runner.handle(Message(f"{name} {number}"))
                runner.handle(Message(name, ""))
        with pool.connection() as first, pool.connection() as second:
            for connection in first, second:
                assert {name: getattr(connection, name) for name in options} == options
                assert not connection.execute(
                    "SELECT name FROM pg_settings WHERE source = 'session'").fetchall()
                connection.commit()
        assert pool.get_stats()["connections_num"] == 2
    assert world.done() == ["copy", "named_cursor", "pipeline", "savepoints"]
    assert {name: type(error) for name, error in world.errors().items() if error} == {
        "rollback": RuntimeError, "deferred": psycopg.errors.UniqueViolation, "commit": UsageError}


def test_a_pool_may_begin_each_transaction_with_its_own_settings(world):
    timeout = contextvars.ContextVar("timeout", default="0")

    class Pool(ConnectionPool):
        @contextmanager
        def connection(self):
            with super().connection() as lent:
                lent.execute("SELECT set_config('statement_timeout', %s, true)", [timeout.get()])
                yield lent

    def handler(tx, _message):
        tx.execute(world.insert, tx.execute("SHOW statement_timeout").fetchone())

    timeouts = [f"{seconds}s" for seconds in range(50, 55)]
    pool = Pool("", min_size=2, kwargs={"prepare_threshold": None}, open=False)
    with pool, Runner(pool, world.name, handler) as runner:
        for each in timeouts:
            timeout.set(each)
            runner.handle(Message(each))
    assert world.done() == timeouts


def test_receive_obeys_the_applications_lock_timeout(world):
    with Runner("options='-c lock_timeout=300'", world.name, ignore) as runner, world.claiming("a"):
        with pytest.raises(psycopg.errors.LockNotAvailable):
            runner.receive(Message("a"))


def test_a_handler_on_its_own_search_path_may_send_through_an_inbox(world):
    inbox, sent = Inbox(world.admin, world.name), []

    def handler(tx, message):
        tx.execute("SET LOCAL search_path = tenant")
        inbox.send(tx, message, message.id, "")

    with Runner("", world.name, handler, publish=sent.append) as runner:
        for name in "abcde":
            runner.handle(Message(name))
    assert [outgoing.destination for outgoing in sent] == list("abcde")


def test_the_connection_string_and_the_environment_choose_tls(world, monkeypatch):
    def handler(tx, _message):
        assert tx.pgconn.ssl_in_use
        tx.execute(world.insert, [tx.info.get_parameters()["connect_timeout"]])

    monkeypatch.setenv("PGSSLROOTCERT", os.environ["PROGRAMS_CA"])
    url = "postgresql://localhost?sslmode=verify-full&connect_timeout=99"
    with Runner(url, world.name, handler) as runner:
        runner.handle(Message("a"))
    assert world.done() == ["99"]


def test_a_role_needs_no_right_to_write_plpgsql(world):
    world.sql("CREATE ROLE $name LOGIN; SELECT idem_grant('$name', 'consumer');"
              " SELECT idem_register('$name', owner => '$name');"
              " REVOKE USAGE ON LANGUAGE plpgsql FROM PUBLIC")
    with Runner(f"user={world.name}", world.name, ignore, observe=world.observe) as runner:
        for call in runner.handle, runner.receive, runner.handle:
            call(Message("a"))
    assert [call.results[0].outcome for call in world.calls] == ["claimed", *["duplicate"] * 2]
