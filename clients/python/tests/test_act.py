"""act() with an effect that returns its failure, and inside an Inbox's handler."""
import http.client
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from callbacks import answering
from idem_inbox import InvalidMessage, Message, RetryLater
from idem_inbox.psycopg import Inbox
from servers import SCHEMA


class Record(dict):
    __getattr__ = dict.__getitem__


@pytest.mark.parametrize("driver", ["psycopg-extension"], indirect=True)
@pytest.mark.parametrize("value, verdict", [
    (SimpleNamespace(status=http.client.SERVICE_UNAVAILABLE), "retry"),
    (SimpleNamespace(status_code=404), "retry"), (SimpleNamespace(error="declined"), "retry"),
    (RetryLater(), "retry"), (InvalidMessage(), "dead"),
    (SimpleNamespace(status_code=202), "ack"), (Mock(), "ack"),
    pytest.param(Record(id=7), "ack", id="record"),
    (({"error": "declined"},), "ack")])
def test_a_returned_failure_counts_as_raised(call, world, value, verdict):
    assert call("act", Message("a", ""), answering(value)).verdict == verdict
    is_done = world.value("SELECT (idem_status('a', $consumer)).state = 'completed'")
    assert verdict == "dead" or bool(is_done) == (verdict == "ack")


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
