"""The calls that return verdicts."""
import threading
from types import SimpleNamespace

import psycopg
from idem_inbox import Message, Result, RetryLater
from idem_inbox.psycopg import Inbox, Runner


def test_callbacks_stay_in_the_callers_thread(world):
    threads = []

    def handler(tx, message):
        threads.append(threading.current_thread())
        inbox.send(tx, message, "out", "")

    def publish(_outgoing):
        threads.append(threading.current_thread())
        if len(threads) == 2:
            raise ConnectionError

    inbox = Inbox(world.admin, world.name, publish=publish, pause=0)
    assert [inbox.process(Message("a"), handler).verdict for _ in range(2)] == ["retry", "ack"]
    assert threads == [threading.current_thread()] * 3


def test_any_object_with_an_id_and_a_body_is_a_message(world):
    record = SimpleNamespace(id=7, body="text", key=object(), properties=object())
    result = Inbox(world.admin, world.name).process(record, lambda _tx, message: message)
    assert result == Result("ack", "claimed") and result.value is record


def test_the_brokers_copy_is_processed_after_a_retry_verdict(world):
    def postpone(_tx, _message):
        raise RetryLater

    inbox, message = Inbox(world.admin, world.name, pause=0), Message("a", "text")
    message.key = message.properties = object()
    assert [inbox.process(message, postpone).verdict for _ in range(2)] == ["retry"] * 2
    assert (inbox.retry_due(world.work), world.letters()) == (0, {})
    assert inbox.process(message, world.work) == Result("ack", "claimed")


def test_the_stored_error_begins_with_the_outermost_one(world):
    def handler(_tx, _message):
        raise ValueError("outer") from KeyError("inner")

    Inbox(world.admin, world.name, attempts=1).process(Message("a", ""), handler)
    assert world.letters("error")["a"].startswith("ValueError: outer")


def test_a_runners_handler_may_act_under_another_name(world):
    mailed = []

    def handler(_tx, message):
        with psycopg.connect() as connection:
            return Inbox(connection, f"{world.name} mail").act(message, mailed.append)

    with Runner("", world.name, handler, observe=world.observe) as runner:
        runner.handle(Message("a"))
    assert world.calls[0].results[0].value == Result("ack", "claimed")
    assert [message.id for message in mailed] == ["a"]
