"""A dispatcher locks outgoing messages in the order of their ids, as an operator's decisions do."""
import time

import pytest
from harness import Gate, Raise, eventually, expect, scenario, wait_until

LOCK = "SELECT FROM idem_outbox WHERE id = %s FOR UPDATE"
DECISIONS = {"replay": "SELECT idem_replay('orders')",
             "discard": "SELECT idem_settle('a', 'orders', 'unsent', 'discard')"}


def wait_behind(world, session):
    wait_until(lambda: world.backends(f"{session.info.backend_pid} = ANY (pg_blocking_pids(pid))"))


@scenario(any_edition=True, any_runtime=True)
@pytest.mark.parametrize("decision", DECISIONS)
def test_a_round_with_a_failure_and_a_success_does_not_deadlock(world, decision):
    def handler(attempt):
        for key in gates:
            attempt.send(key.encode(), properties={"ordering_key": key})

    def publish(outgoing):
        gates[outgoing.text](outgoing)
        if outgoing.text == failing and len(gates[failing].arrived) == 1:
            raise Raise()

    gates = {key: Gate() for key in "xyz"}
    world.retry_at_once()
    runner = world.start(handler, publish=publish, publish_timeout=600)
    runner.handle("a").wait()
    for gate in gates.values():
        gate.wait_for()
    ids = world.unsent("id")
    first, failing, last = sorted(ids, key=ids.get)

    with world.server.connect() as operator, operator.transaction():
        operator.execute("SET LOCAL deadlock_timeout = '1ms'")  # before a runner's lock timeout
        # While one round waits, the other two outcomes gather for the next.
        with world.server.connect() as other, other.transaction():
            other.execute(LOCK, [ids[first]])
            operator.execute(LOCK, [ids[failing]])  # as if its decision had come this far
            gates[first].open()
            wait_behind(world, other)
            gates[failing].open()
            gates[last].open()
            wait_until(lambda: len(runner.published) == 2)
            time.sleep(0.5)  # No state shows that both have arrived. If one is late, this passes.
        wait_behind(world, operator)
        operator.execute(DECISIONS[decision])

    eventually(lambda: world.unsent("id"), {})
    expect(world.server.log.read_text().count("deadlock detected"), 0)
    expect({outgoing.text for outgoing in runner.published},
           set(gates) if decision == "replay" else {first, last})
