"""The rule of the warning about crowded slots, on a clock that the test moves."""
from types import SimpleNamespace

import pytest

from idem_inbox.messages.events import CauseLog
from idem_inbox.outbox.crowding import Crowding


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
