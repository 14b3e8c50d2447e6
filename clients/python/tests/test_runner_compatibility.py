"""What programs for version 1.4 may rely on, although the runner works differently inside."""
import contextlib
import contextvars
import dataclasses
import pickle

import psycopg
import psycopg_pool
import pytest

from idem_inbox import Message, Outgoing, Properties, RetryLater
from idem_inbox.psycopg import Inbox, Runner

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


def test_a_programs_own_key_and_properties_mean_nothing_to_the_runner(world):
    @dataclasses.dataclass
    class Record(Message):
        partition: int = 0
        key: bytes = b""
        properties: object = None

    class Service(Runner):
        status = submit = try_once = require_keys = "the program's own"

        def start(self):
            super().start()

    def handler(tx, message):
        assert message.id != "fails"
        assert pickle.loads(pickle.dumps(message)) == message
        assert set(vars(message)) == {"id", "body", "headers", "try_number"}
        tx.execute("INSERT INTO effect VALUES (%s)", [message.id])

    assigned = Message("b")
    assigned.key, assigned.properties = b"k", object()
    with Service(APP, world.consumer, handler) as runner:
        for message in (Record("fails", "", 1, b"k", {}), Record("a", "", 1, b"k", {}), assigned):
            runner.handle(message)
    assert world.effects() == ["a", "b"]


def test_an_inbox_sees_no_notes_in_what_a_runner_has_stored(world, connection):
    def handler(_tx, message):
        assert message.id == "sends"
        message.send("out", "", {"a": 1}, properties=Properties(type="t"))

    with Runner(APP, world.consumer, handler) as runner:
        for name in ("sends", "fails"):
            runner.handle(Message(name, "", headers={"a": 1, b"$idem_no_id": "forged"}, key=name,
                                  properties=Properties(type="t")))
    assert world.value("SELECT count(*) FROM idem_letter WHERE headers::text ~ 'forged'") == 0
    world.execute("SELECT idem_replay($consumer)")
    seen = []
    inbox = Inbox(connection, world.consumer, schema="In box", publish=seen.append)
    inbox.sweep(0)
    inbox.retry_due(lambda _tx, message: seen.append(message))
    fields = (seen[0].id, "out", b"", {"a": 1})
    assert seen == [Outgoing(*fields), Message("fails", "", headers={"a": 1})]
    assert dataclasses.astuple(seen[0]) == fields


def test_a_message_keeps_what_it_gets_from_a_mixin_or_a_record():
    class Record:
        key = property(lambda _self: b"k")
        properties = "its own"

    class Mixed(Message, Record):
        pass

    class Wrapper(Message):
        def __getattr__(self, name):
            return getattr(Record(), name)

    for message in Mixed("a"), Wrapper("a"):
        assert (message.key, message.properties) == (b"k", "its own")


@pytest.mark.parametrize("base", [Message, Outgoing])
@pytest.mark.parametrize("name", ["key", "properties", "idempotency_key"])
def test_a_required_field_of_a_subclass_gets_no_default(base, name):
    subclass = dataclasses.make_dataclass("Own", [name], bases=(base,), kw_only=True,
                                          frozen=base is Outgoing)
    assert dataclasses.fields(subclass)[-1].default is dataclasses.MISSING
