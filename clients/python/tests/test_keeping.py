"""process() stores a message before it says retry."""
import pytest

from callbacks import nothing, raising, wait_until
from idem_inbox import Message, Position, RetryLater
from idem_inbox.psycopg import Inbox


def stored(world):
    return world.value("SELECT count(*) FROM idem_letter JOIN idem_consumer USING (consumer_id)"
                       " WHERE name = $consumer AND settled_at IS NULL")


@pytest.mark.parametrize("error", [ConnectionError(), RetryLater()], ids=repr)
def test_a_message_that_the_broker_drops_is_retried(call, world, error):
    seen = []

    async def handler(_tx, message):
        seen.append(message)

    message = Message("a", "x", headers={"h": 1})
    assert call("process", message, raising(error), inbox={"retry_for": 3600}).verdict == "retry"
    assert (world.letters(), call("retry_due", handler)) == ({}, 0)
    world.execute("SELECT idem_postpone('a', $consumer, '0')")
    assert (call("retry_due", handler), seen) == (1, [message])


@pytest.mark.parametrize("headers, listed_after", [({}, 10), ({"x-delivery-count": 10}, 1)])
def test_it_is_listed_before_the_broker_may_drop_it(call, world, headers, listed_after):
    message = Message("a", "x", headers=headers)
    for count in range(1, 13):
        assert call("process", message, raising(ConnectionError())).verdict == "retry"
        assert list(world.letters()) == ["a"] * (count >= listed_after)
    assert world.value("SELECT due_at > now() + '2 min' FROM idem_letter JOIN idem_consumer"
                       " USING (consumer_id) WHERE name = $consumer")
    assert call("process", message, nothing).outcome == "claimed"
    assert stored(world) == 0


def test_what_is_not_stored(call, world):
    for message, options in [(Message("a"), {}), (Position("s", 0, None, "x"), {}),
                             (Message("b", "x"), {"store_dead": False}),
                             (Message("c", "x", headers={"large": "x" * 2 ** 20}), {})]:
        assert call("process", message, raising(RetryLater()), inbox=options).verdict == "retry"
    assert stored(world) == 0


@pytest.mark.parametrize("headers", [{}, {"x-delivery-count": 10}], ids=["kept", "listed"])
def test_the_copy_waits_while_the_broker_redelivers(inbox_database, headers):
    """The copy lacks the fields of a subclass of Message, so it must not overtake the original."""
    def later(_tx, _message):
        raise RetryLater

    inbox = Inbox(inbox_database, "c", pause=0)
    for _ in range(3):
        assert inbox.process(Message("a", "x", headers=headers), later).verdict == "retry"
        inbox_database.execute("SELECT idem_age('3 min')")
        assert inbox.retry_due(print) == 0
    inbox_database.execute("SELECT idem_age('3 min')")
    assert inbox.retry_due(print) == 1


def test_the_copy_outlasts_the_pause_but_a_dead_letter_is_on_schedule(call, world):
    world.hurry()
    world.execute("CREATE TEMP TABLE started AS SELECT now()")
    call("process", Message("a", "x"), raising(RetryLater()), inbox={"retry_for": 0})
    assert world.value("SELECT due_at > (TABLE started) + '9 s' FROM idem_letter"
                       " JOIN idem_consumer USING (consumer_id) WHERE name = $consumer")
    call("process", Message("a", "x"), raising(RetryLater()))
    assert call("process", Message("a", "x"), raising(KeyError())).verdict == "dead"
    wait_until(lambda: call("retry_due", nothing))
