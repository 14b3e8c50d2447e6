"""The contract suite cannot test this, because no call is quick on a busy machine."""
from unittest.mock import Mock

import pytest

from idem_inbox.outbox.crowding import Crowding


@pytest.mark.parametrize(("seconds", "crowds"), [(0.999, False), (1, True)])
def test_only_failures_of_a_second_or_more_crowd_the_slots(seconds: float, crowds: bool) -> None:
    log = Mock()
    crowding = Crowding("email", slots=1, publish_timeout=30, log=log)
    for _ in range(100):
        crowding.add_failure(seconds)
    assert (crowding.is_taken_over, log.announce_once.called) == (crowds, crowds)
