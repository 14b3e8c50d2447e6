"""For the scenarios of a runner or relay that does not poll."""
import time

from waiting import wait_until

from .callbacks import Gate
from .runner import Call, Runner
from .world import World

LONG_LIMIT = 600  # longer than the suite waits, so a call that returns has not sat it out
AMPLE = 3 * LONG_LIMIT
RESERVE = 3  # the seconds that run_due() keeps for recording results
WINDOW = 2  # for how long a call with little time may begin work


def create(world: World, handler: object = None, **options: object) -> Runner:
    limits = {"time_limit": LONG_LIMIT, "publish_timeout": LONG_LIMIT}
    return world.create(handler, polling=False, **limits | options)


def receive(world: World, *names: str) -> None:
    for name in names:
        world.sql("SELECT idem_receive(%s::text, 'orders', 'body')", name)


def run_until_late(runner: Runner, needs: int, gate: Gate, delay: int = 0) -> Call:
    """Returns a call of run_due() whose work is held at the gate, with no time left for more."""
    def has_begun() -> bool:
        nonlocal call
        if call.ended.is_set() and not gate.arrived:  # a busy machine can miss the window
            call = runner.run_due(needs + RESERVE + WINDOW)
        return bool(gate.arrived)

    call = runner.run_due(needs + RESERVE + WINDOW)
    wait_until(has_begun, "the work begins")
    time.sleep(WINDOW + delay)
    return call
