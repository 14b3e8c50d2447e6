"""Transient errors, pauses and the retry of dead letters, beyond the shared scenarios."""
import datetime
import decimal
import socket
import urllib.error
import urllib.request
from types import SimpleNamespace

import pytest

from idem_inbox import Message, RetryLater, UsageError
from idem_inbox.inbox import memory
from idem_inbox.psycopg import Inbox
from servers import SCHEMA


@pytest.fixture
def make(connection, world):
    return lambda **options: Inbox(connection, world.consumer,
                                   **{"schema": SCHEMA, "pause": 0} | options)


def failing(error):
    def handler(*_):
        raise error
    return handler


def succeed(*_):
    pass


def retried(inbox, world):
    messages = []
    world.execute("SELECT idem_replay($consumer)")
    inbox.retry_due(lambda _tx, message: messages.append(message))
    return messages


def test_which_errors_are_transient(make):
    wrapped = KeyError("stock")
    wrapped.__cause__ = ConnectionResetError()
    transient = [TimeoutError(), socket.gaierror(), wrapped,
                 type("ReadTimeout", (Exception,), {})(),
                 urllib.error.HTTPError("", 503, "", None, None)]
    others = [FileNotFoundError(), KeyError(), urllib.error.HTTPError("", 404, "", None, None)]
    assert [make().process(Message(n, "x"), failing(error)).verdict
            for n, error in enumerate(transient + others)] == ["retry"] * 5 + ["dead"] * 3

    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{closed.getsockname()[1]}"
        result = make().process(Message("a"), lambda *_: urllib.request.urlopen(url))
    assert result.verdict == "retry"


def test_five_minutes_count_from_a_message_s_first_error(make, monkeypatch):
    def verdict(seconds, message_id):
        monkeypatch.setattr(memory, "time", SimpleNamespace(monotonic=lambda: seconds))
        return make().process(Message(message_id, "x"), failing(ConnectionError())).verdict

    assert [verdict(0, "a"), verdict(299, "a"), verdict(299, "b"), verdict(301, "a"),
            verdict(301, "b")] == ["retry", "retry", "retry", "dead", "retry"]


def test_a_message_that_always_ends_its_connection_leaves_the_batch(call):
    async def handler(_tx, message):
        if message.id == "b":
            raise type("OperationalError", (Exception,), {})()

    batch = [Message("a", "a"), Message("b", "b")]
    assert [[result.verdict for result in call("process_batch", batch, handler, inbox=options)]
            for options in ({}, {"retry_for": 0})] == [["retry", "retry"], ["ack", "dead"]]


def test_pauses_grow_until_a_message_succeeds(make, world, monkeypatch):
    inbox, pauses = make(pause=1, max_wait=0), []
    monkeypatch.setattr("time.sleep", pauses.append)
    down = failing(ConnectionError())
    for _ in range(5):
        inbox.process_batch([Message("a"), Message("b")], down)
    inbox.process(Message("a"), failing(RetryLater()))
    inbox.process(Message("c"), succeed)
    inbox.process(Message("a"), down)
    world.execute("SELECT idem_begin('d', $consumer)")
    assert inbox.act(Message("d"), succeed).outcome == "in_progress"
    assert pauses == [1, 2, 4, 5, 5, 1, 1, 1]


@pytest.mark.parametrize("body", [bytes(range(256)), b"", "é\0\udcff"],
                         ids=["bytes", "empty", "text"])
def test_a_retry_gets_the_same_body(make, world, body):
    make().process(Message("a", body), failing(KeyError()))
    assert retried(make(), world) == [Message("a", body, headers={})]


def test_strange_headers_do_not_prevent_storing(make, world):
    when = datetime.datetime(2001, 2, 3)
    make().process(Message("a", b"x", headers={
        "x-death": [{"time": when, "count": 1}], b"price": decimal.Decimal("1.5"), "nul": "\0",
        "\0": float("nan"), "$idem_text": True, "lookalike": {"$idem_bytes": "!"},
    }), failing(KeyError()))
    make().process(Message("b", b"x", headers=[("kafka", b"\xff")]), failing(KeyError()))
    assert {message.id: (message.body, message.headers) for message in retried(make(), world)} == {
        "a": (b"x", {"x-death": [{"time": str(when), "count": 1}], "price": "1.5", "nul": b"\0",
                     r"\x00": "nan", "lookalike": {"$idem_bytes": "!"}}),
        "b": (b"x", {"kafka": b"\xff"})}


def test_a_body_too_large_for_a_letter_is_still_kept(make, world):
    body = b"x" * (16 * 2 ** 20 + 1)
    assert make(attempts=1).process(Message("a", body), failing(KeyError())).verdict == "dead"
    assert [message.body == body for message in retried(make(), world)] == [True]


def test_a_letter_that_cannot_be_stored_is_not_acknowledged(make, connection, world):
    def handler(_tx, _message):
        world.execute("SELECT pg_terminate_backend(%s, 60000)", connection.info.backend_pid)
        raise UnicodeError

    with pytest.raises(UsageError, match="closed"):
        make().process(Message("a", "x"), handler)
    assert world.dead() == []


def test_a_message_that_another_copy_processed_is_no_dead_letter(make, world, monkeypatch):
    inbox = make(attempts=1)
    dead = inbox._dead

    def after_the_other_copy(*arguments):
        make().process(Message("a", "x"), succeed)
        return dead(*arguments)

    monkeypatch.setattr(inbox, "_dead", after_the_other_copy)
    assert inbox.process(Message("a", "x"), failing(KeyError())).verdict == "retry"
    assert (world.dead(), make().process(Message("a", "x"), succeed).outcome) == ([], "duplicate")


def test_the_limit_and_the_interval(make, world):
    inbox, seen = make(attempts=1), []
    inbox.process_batch([Message(n, "x") for n in range(3)], failing(KeyError()))
    inbox.run_due(lambda *_: seen.append(1), every=3600)
    world.execute("SELECT idem_replay($consumer)")
    inbox.run_due(lambda *_: seen.append(1), every=3600)
    assert (seen, inbox.retry_due(succeed, limit=1)) == ([], 1)
    inbox.run_due(lambda *_: seen.append(1), every=0)
    assert seen == [1, 1]


def test_slow_letters_do_not_keep_run_due_from_returning(make, world, monkeypatch):
    monkeypatch.setattr("idem_inbox.inbox.calls.RETRY_SECONDS", 0)
    inbox = make(attempts=1)
    inbox.process_batch([Message(n, "x") for n in range(3)], failing(KeyError()))
    world.execute("SELECT idem_replay($consumer)")
    inbox.run_due(succeed)
    assert len(world.dead()) == 2


def test_run_due_logs_its_errors(make, caplog):
    make(schema="missing", publish=succeed).run_due(succeed)
    assert "retrying failed" in caplog.text and "sweeping failed" in caplog.text
    make(schema=None).run_due(succeed)
    assert "schema=" in caplog.records[-1].getMessage()
    with pytest.raises(UsageError):
        make().run_due(None)


@pytest.mark.parametrize("payload, body", [
    (r'"\\000\\\\n\\377"', b"\0\\n\xff"), (r'"C:\\new"', rb"C:\new"), ('"é"', "é".encode()),
    ('{"a": 1}', b'{"a": 1}')])
def test_any_stored_payload_becomes_a_body(make, world, payload, body):
    world.execute("SELECT idem_dead('a', $consumer, 'failed', %s::jsonb)", payload)
    assert [message.body for message in retried(make(), world)] == [body]


def test_a_retry_is_counted_and_postponed_as_under_a_runner(make, world):
    def handler(_tx, message):
        numbers.append(message.try_number)
        raise RetryLater(after=7200)

    inbox, numbers = make(), []
    world.execute("SELECT idem_receive('a', $consumer, 'x')")
    for seconds in 0, 7000, 300:
        world.execute("SELECT idem_age(%s)", datetime.timedelta(seconds=seconds))
        inbox.retry_due(handler)
    assert numbers == [1, 2]


def test_a_letter_whose_tries_never_end_is_parked(make, world, caplog):
    inbox, tries = make(), 0
    world.execute("SELECT idem_receive('a', $consumer, 'x')")
    for _ in range(8):
        try:
            inbox.retry_due(failing(SystemExit()))
        except SystemExit:
            tries += 1
        world.execute("SELECT idem_age('20 min')")
    assert (tries, [again for again, _ in world.letters().values()]) == (5, [False])
    assert "may have killed a process" in caplog.text
