"""Runs errors.json."""
import json
import urllib.error
from datetime import timedelta
from pathlib import Path

import psycopg
import pytest

from idem_inbox import InvalidMessage, RetryLater
from idem_inbox.messages.error_text import describe
from idem_inbox.messages.errors import CONFLICT, classify, requested_delay, sqlstate
from idem_inbox.outbox.unknown_outcomes import EffectRaised

SHARED = Path(__file__).parents[3] / "clients/tests/packages"
VECTORS = json.loads(SHARED.joinpath("errors.json").read_bytes())["vectors"]
BUILDERS = {
    "plain": KeyError, "refused": ConnectionRefusedError, "timeout": TimeoutError,
    "invalid": InvalidMessage, "later": lambda after=None: RetryLater(after=after),
    "http": lambda status: urllib.error.HTTPError("", status, "", None, None),
    "sql": lambda state: psycopg.errors.lookup(state)(),
    "group": lambda errors: ExceptionGroup("tasks", [build(**each) for each in errors]),
}


def build(type, cause=None, **fields):
    error = BUILDERS[type](**fields)
    error.__cause__ = cause and build(**cause)
    return error


@pytest.mark.parametrize("vector", VECTORS, ids=lambda vector: vector["name"])
def test_vector(vector):
    error = build(**vector["error"])
    assert classify(error).replace("disconnected", "transient") == vector["judgment"]
    assert (sqlstate(error) in CONFLICT) == vector.get("conflict", False)
    assert requested_delay(error) == vector.get("after")


def test_the_forms_of_a_delay():
    errors = [RetryLater(5), RetryLater(after="5"), RetryLater(timedelta(seconds=5)),
              RetryLater("busy"), RetryLater(after="Fri, 31 Dec 1999"), RetryLater(after=-1),
              RetryLater(after=float("nan"))]
    assert list(map(requested_delay, errors)) == [5] * 3 + [None] * 4


def test_a_circular_chain():
    error = KeyError()
    error.__cause__ = ExceptionGroup("tasks", [error])
    assert classify(error) == "failure"


def test_a_group_is_described_by_its_member():
    assert describe(ExceptionGroup("tasks", [OSError("disk")])).endswith("OSError: disk")


def test_a_wrapped_error_is_described_once():
    error = RuntimeError("could not charge")
    error.__cause__ = OSError("status 503\n")
    error.__cause__.__cause__ = error
    assert describe(error) == r"RuntimeError: could not charge (OSError: status 503\n)"


def test_nested_groups_leave_room_for_what_becomes_of_an_effect():
    error = OSError(503)
    for _ in range(6):
        error = ExceptionGroup("x" * 2000, [error])
    stored = str(EffectRaised(error, "effect:".ljust(1024, "k"), 999_999_999))[:10_000]
    assert stored.endswith("may repeat the call within 999999999 seconds of the first.")
