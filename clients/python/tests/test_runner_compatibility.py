"""What programs for version 1.4 may rely on, although the runner works differently inside."""
import contextlib
import contextvars
import pickle

import psycopg
import psycopg_pool
import pytest

from idem_inbox import Message, RetryLater
from idem_inbox.psycopg import Runner

APP = "dbname=extension user=app"


def test_prepared_claims_keep_settings_and_scope(world, monkeypatch):
    """A rollback makes psycopg deallocate its prepared statements."""
    monkeypatch.setattr("idem_inbox.database.transactions.SETTINGS_SECONDS", 600)
    seen = []

    def configure(connection):
        connection.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
        connection.prepare_threshold = 0

    def handler(tx, message):
        tx.execute("SET LOCAL ROLE tenant")
        runner.send(tx, message, "out", "")
        seen.extend(tx.execute(
            "SELECT current_user, current_setting('transaction_isolation'),"
            " current_setting('statement_timeout'),"
            " current_setting('idle_in_transaction_session_timeout')"))
        if message.id == "é9":
            tx.commit()

    world.execute("SELECT idem_set_schedule($consumer, '1 hour', '1 hour')")
    pool = psycopg_pool.ConnectionPool(
        f"{APP} client_encoding=LATIN1 options='-c statement_timeout=50s'", min_size=2,
        configure=configure, open=False)
    with pool, Runner(pool, world.consumer, handler) as runner:
        for number in range(20):
            runner.handle(Message(f"é{number}", b"\0\xff"))
        runner.handle(Message("", "refused"))
    assert seen == [("tenant", "repeatable read", "50s", "65s")] * 20
    assert "must not commit" in world.letters()["é9"][1] and "refused" in world.dead()
    assert world.value("SELECT idem_claim('é19', $consumer, idem_fingerprint('\\x00ff'::bytea))"
                       ) == "duplicate"


def test_a_pool_may_begin_each_transaction_with_its_own_settings(world):
    timeout, seen = contextvars.ContextVar("timeout", default="0"), []

    class Pool(psycopg_pool.ConnectionPool):
        @contextlib.contextmanager
        def connection(self):
            with super().connection() as lent:
                lent.execute("SELECT set_config('statement_timeout', %s, true)", [timeout.get()])
                yield lent

    def handler(tx, message):
        seen.append(tx.execute("SHOW statement_timeout").fetchone()[0])
        tx.execute("INSERT INTO effect VALUES (%s)", [message.id])

    timeouts = [f"{seconds}s" for seconds in range(50, 55)]
    pool = Pool(APP, min_size=2, kwargs={"prepare_threshold": None}, open=False)
    with pool, Runner(pool, world.consumer, handler) as runner:
        for each in timeouts:
            timeout.set(each)
            runner.handle(Message(each))
    assert seen == world.effects() == timeouts


def test_receive_obeys_the_application_s_lock_timeout(world):
    with Runner(f"{APP} options='-c lock_timeout=300'", world.consumer, print) as runner:
        with world.other.transaction(force_rollback=True):
            world.execute("SELECT idem_claim('a', $consumer)")
            with pytest.raises(psycopg.errors.LockNotAvailable):
                runner.receive(Message("a"))


def test_a_subclass_keeps_an_attribute_named_consumer():
    class Service(Runner):
        def __init__(self):
            self.consumer = "the broker's"
            super().__init__("", "c", print)

    assert (Service().consumer, Runner("", "c", print).consumer) == ("the broker's", "c")


def test_what_a_task_queue_has_pickled_still_loads():
    assert pickle.loads(b"cidem_inbox._messages\nMessage\n.") is Message
    assert pickle.loads(b"cidem_inbox._errors\nRetryLater\n.") is RetryLater
