"""act() with an effect that returns a value, and inside an Inbox's handler."""
import pytest

from idem_inbox import Message
from idem_inbox.psycopg import Inbox
from servers import SCHEMA


@pytest.mark.parametrize("driver", ["psycopg-extension"], indirect=True)
@pytest.mark.parametrize("on_done, verdict", [
    (None, "dead"), (lambda tx, message: None, "dead"), (lambda tx, message, value: None, "ack")])
def test_an_effect_may_return_only_a_value_that_on_done_takes(driver, world, on_done, verdict):
    inbox = Inbox(driver.database, world.consumer, schema=SCHEMA, pause=0)
    assert inbox.act(Message("a", ""), lambda _: False, on_done=on_done).verdict == verdict
    assert inbox.act(Message("a", ""), pytest.fail).outcome == "duplicate"


@pytest.mark.parametrize("driver", ["psycopg-extension"], indirect=True)
def test_without_store_dead_a_returned_value_leaves_the_attempt_open(driver, world):
    inbox = Inbox(driver.database, world.consumer, schema=SCHEMA, pause=0, store_dead=False)
    assert inbox.act(Message("a", ""), lambda _: 0).verdict == "dead"
    assert inbox.act(Message("a", ""), pytest.fail).outcome == "in_progress"


@pytest.mark.parametrize("driver", ["psycopg-extension"], indirect=True)
def test_a_handler_commits_only_with_its_side_effect(driver, world):
    def handler(_tx, message):
        inbox.act(Message(f"email {message.id}"), print)

    inbox = Inbox(driver.database, world.consumer, schema=SCHEMA, pause=0)
    world.execute("SELECT idem_begin('email a', $consumer)")
    result = inbox.process(Message("a", ""), handler)
    assert result.verdict == "dead" and "nor found it done (in_progress)" in str(result.error)
    assert inbox.act(Message("email a"), print).verdict == "retry"  # outside a handler
    assert inbox.process(Message("b", ""), handler).verdict == "ack"
