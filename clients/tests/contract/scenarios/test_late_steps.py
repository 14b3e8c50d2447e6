"""A step of a handler writes after its try has ended. That write never commits."""
import threading
from contextlib import suppress

import pytest
from harness import SHORT_LIMIT, Gate, Raise, StepFailed, eventually, expect, scenario, wait_until


class LateStep:
    """Writes when it is asked to, and may be refused."""

    def __init__(self):
        self.has_started = False
        self._gate, self._ended = Gate(), threading.Event()

    def __call__(self, branch):
        self._gate(branch)
        with suppress(StepFailed):
            branch.sql("INSERT INTO effect VALUES ('late')")
        self._ended.set()

    def write(self, _attempt=None):
        self._gate.open()
        wait_until(self._ended.is_set)


@scenario(quick=True, adapters=True, any_edition=True)
@pytest.mark.parametrize("ending", ["fails", "times out", "succeeds"])
def test_a_late_write_is_refused_and_costs_no_other_message(world, ending):
    def leaving(step):
        def handler(attempt):
            if not step.has_started:
                step.has_started = True
                attempt.branch(step)
                if ending == "fails":
                    raise Raise
                if ending == "times out":
                    hanging(attempt)
        return handler

    hanging, while_idle, during_next = Gate(), LateStep(), LateStep()
    handlers = {"a": leaving(while_idle), "b": None, "c": None,
                "d": leaving(during_next), "e": during_next.write, "f": None, "g": None}
    world.tighten()
    world.retry_at_once()
    runner = world.start(handlers, time_limit=SHORT_LIMIT if ending == "times out" else 600)
    for name in handlers:
        runner.handle(name).wait()
        if name == "a":
            while_idle.write()
    hanging.open()
    eventually(world.letters, {})
    expect(world.effects(), list(handlers))
    expect(world.column("SELECT message_id::text FROM idem_inbox"), list(handlers))
