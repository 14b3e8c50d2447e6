"""The rule of the warning about crowded slots, and which of a runner's calls count towards it."""
import math
from types import SimpleNamespace

import pytest

from callbacks import wait_until
from idem_inbox import Message
from idem_inbox.messages.events import CauseLog
from idem_inbox.outbox.crowding import Crowding
from idem_inbox.psycopg import Runner
from servers import APP


@pytest.mark.parametrize(("failures", "warnings"), [
    pytest.param([(0, 20), (0, 20), (20, 20)], 0, id="exactly the slots' share"),
    pytest.param([(0, 20), (0, 20), (20, 20), (20, 1), (21, 1)], 1, id="more, logged once"),
    pytest.param([(0, 600), (0, 600)], 0, id="one outage with a long timeout"),
    pytest.param([(0, 30), (30, 30), (59, 1)], 1, id="within the period"),
    pytest.param([(0, 30), (30, 30), (60, 30), (119, 30)], 0, id="the sum restarts"),
    pytest.param([(n / 4, 0.5) for n in range(121)], 1, id="many quick failures"),
])
def test_the_warning_for_two_slots(failures, warnings, monkeypatch, caplog):
    """Each failure is when it ended, and how long its slot had waited."""
    clock = SimpleNamespace()
    monkeypatch.setattr("idem_inbox.outbox.crowding.time", clock)
    crowding = Crowding("email", 2, CauseLog("orders"))
    for now, seconds in failures:
        clock.monotonic = lambda now=now: now
        crowding.add_failure(seconds)
    assert caplog.text.count("crowding the slots") == warnings


@pytest.mark.parametrize(("destination", "calls", "warnings"), [
    pytest.param("email", ["fails", "works", "fails", "works"], 1, id="an effect's failures"),
    pytest.param("email", ["works", "works", "fails", "works"], 0, id="an effect's successes"),
    pytest.param("out", ["fails", "works", "fails", "works"], 0, id="a publisher's failures"),
])
def test_slow_calls_stay_in_the_slot_and_only_an_effects_failures_count(
        destination, calls, warnings, world, monkeypatch, caplog):
    # Every call uses up the slot's share, so the second that counts causes the warning.
    monkeypatch.setattr("idem_inbox.outbox.crowding.SECONDS_PER_SLOT", 1e-9)
    monkeypatch.setattr("idem_inbox.outbox.crowding.PERIOD_SECONDS", math.inf)
    monkeypatch.setattr("idem_inbox.outbox.destinations.FAILING_SECONDS", math.inf)
    was_leased = []

    def handler(_tx, message):
        message.send(destination, message.body)

    def call(outgoing):
        if outgoing.body == b"fails":
            raise ConnectionError
        was_leased.append(world.value(
            f"SELECT taken IS TRUE FROM idem_outbox WHERE id = '{outgoing.id}'"))

    with Runner(APP, world.consumer, handler, slots=1, publish=call, publish_timeout=600,
                effects={"email": call}) as runner:
        for number, body in enumerate(calls):
            runner.handle(Message(number, body))
        wait_until(lambda: len(was_leased) == calls.count("works"))
    assert (caplog.text.count("crowding the slots"), any(was_leased)) == (warnings, False)
