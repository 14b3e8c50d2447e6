"""What a runner keeps intact: a connection's settings, and the form of what it stores."""
import contextlib
import dataclasses
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import psycopg
import psycopg_pool
import pytest

from conftest import World
from idem_inbox import Message, Outgoing, Properties
from idem_inbox.order.lanes import Lanes, Place
from idem_inbox.psycopg import Inbox, Runner
from servers import APP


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


@pytest.mark.parametrize("statements, effects, retried", [
    (["SAVEPOINT own", "ROLLBACK TO own"], ["last"], []),  # this deallocates the check
    (["SELECT 1 / 0"], [], [True]),
    ([b"ROLLBACK; BEGIN"], [], [False]),  # past psycopg, so that the check stays prepared
])
def test_a_prepared_check_notices_what_the_handler_has_done(
        world: World, monkeypatch: pytest.MonkeyPatch, statements: list[str | bytes],
        effects: list[str], retried: list[bool]) -> None:
    def handler(tx: psycopg.Connection[Any], message: Message) -> None:
        if message.id == "last":
            tx.execute("INSERT INTO effect VALUES ('last')")
            with contextlib.suppress(psycopg.errors.DivisionByZero):
                for statement in statements:
                    if isinstance(statement, bytes):
                        tx.pgconn.exec_(statement)
                    else:
                        tx.execute(statement)

    monkeypatch.setattr("idem_inbox.database.transactions.SETTINGS_SECONDS", 600)
    monkeypatch.setattr("idem_inbox.runtime.interface.Activities.spawn", lambda *_: None)
    with Runner(APP, world.consumer, handler) as runner:
        for name in [*range(10), "last"]:
            runner.handle(Message(name, ""))
    assert world.effects() == effects
    assert [is_retried for is_retried, _ in world.letters().values()] == retried


@pytest.mark.parametrize("earlier", [0, 10])
def test_a_pipeline_that_is_left_open_costs_no_other_message(
        world: World, monkeypatch: pytest.MonkeyPatch, earlier: int) -> None:
    def handler(tx: psycopg.Connection[Any], message: Message) -> None:
        if message.id == "open":
            blocks.enter_context(tx.pipeline())
        if message.id in ("open", "next"):
            tx.execute("INSERT INTO effect VALUES (%s)", [message.id])

    monkeypatch.setattr("idem_inbox.database.transactions.SETTINGS_SECONDS", 600)
    monkeypatch.setattr("idem_inbox.runtime.interface.Activities.spawn", lambda *_: None)
    blocks = contextlib.ExitStack()
    with Runner(APP, world.consumer, handler) as runner:
        for name in [*range(earlier), "open", "next"]:
            runner.handle(Message(name, ""))
    with contextlib.suppress(psycopg.Error):
        blocks.close()
    assert (world.effects(), list(world.letters())) == (["next"], ["open"])
    assert "did not end within" not in world.letters()["open"][1]


def test_a_copy_that_has_waited_leaves_a_failed_message_to_the_dispatcher(
        world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """The first copy is forgotten, so that the one that waits for it has committed too."""
    class WatchedLanes(Lanes):
        def join(self, place: Place) -> None:
            super().join(place)
            if place.is_waiting:
                is_waiting.set()

    def publish(outgoing: Outgoing) -> None:
        calls.append(outgoing.body)
        is_publishing.set()
        is_waiting.wait(60)
        raise ConnectionError

    calls: list[bytes] = []
    is_publishing, is_waiting = threading.Event(), threading.Event()
    monkeypatch.setattr("idem_inbox.outbox.handler_outbox.Lanes", WatchedLanes)
    world.execute("SELECT idem_set_schedule($consumer, '1 hour', '1 hour')")
    with (Runner(APP, world.consumer, lambda _, message: message.send("out", message.body),
                 publish=publish, slots=2) as runner, ThreadPoolExecutor() as thread):
        first = thread.submit(runner.handle, Message("a", "first"))
        assert is_publishing.wait(60)
        world.execute("SELECT idem_forget('a', $consumer)")
        runner.handle(Message("a", "second"))
        first.result()
    assert is_waiting.is_set() and calls.count(b"first") == 1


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
