"""The calls that return verdicts."""
import threading

from idem_inbox import Message, Result, RetryLater
from idem_inbox.psycopg import Inbox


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


def test_the_brokers_copy_is_processed_after_a_retry_verdict(world):
    def postpone(_tx, _message):
        raise RetryLater

    inbox, message = Inbox(world.admin, world.name, pause=0), Message("a", "text")
    assert [inbox.process(message, postpone).verdict for _ in range(2)] == ["retry"] * 2
    assert (inbox.retry_due(world.work), world.letters()) == (0, {})
    assert inbox.process(message, world.work) == Result("ack", "claimed")


def test_the_stored_error_begins_with_the_outermost_one(world):
    def handler(_tx, _message):
        raise ValueError("outer") from KeyError("inner")

    Inbox(world.admin, world.name, attempts=1).process(Message("a", ""), handler)
    assert world.letters("error")["a"].startswith("ValueError: outer")
