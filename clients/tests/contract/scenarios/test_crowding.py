"""An effect whose slow failures fill the slots, while its other calls succeed."""
import time

from harness import Gate, Mailer, Raise, eventually, expect, finish, scenario
from harness.callbacks import Callback
from harness.world import World

# The warning comes once failed or overdue calls have taken more than 30 seconds for each slot.
# Each package tests that rule itself, with a fake clock.
OVER_HALF = 16


class Webhooks:
    """A runner whose handler sends a webhook and then an event, both with the message's id.

    The first word of the id says how the webhook's call ends. "cancelled" sends only the event.
    """

    def __init__(self, world: World, slots: int, *, publish_timeout: int = 600,
                 **limits: int) -> None:
        self._world = world
        self.timeout = Gate()
        self.events: list[str] = []
        self.was_leased: dict[str, bool] = {}  # for each webhook that has succeeded
        self._timeouts = 0
        self.runner = world.start(
            self._handler, slots=slots, publish=self._call, publish_timeout=publish_timeout,
            mailer=Mailer(self._call, lease=600, **limits))

    def time_out(self, seconds: float) -> None:
        """One call fails after that time, and then one succeeds, which ends the outage."""
        self.timeout = Gate()
        self._timeouts += 1
        call = self.runner.handle(f"timeout {self._timeouts}")
        self.timeout.wait_for()
        time.sleep(seconds)
        self.timeout.open()
        call.wait()
        eventually(self._failures, self._timeouts)  # a slot does not wait for an overdue call
        self.who_calls()

    def who_calls(self) -> str:
        """Has one call succeed."""
        self.runner.handle(name := f"good {len(self.was_leased)}").wait()
        eventually(lambda: name in self.events, True)
        return "dispatcher" if self.was_leased[name] else "slot"

    def advice(self) -> list[str]:
        lines = self.runner.logged("crowding the slots")
        return [level for level, text in lines if "oncurrency for the effect 'email'" in text]

    def _failures(self) -> int:
        return sum(self._world.unsent("error IS NOT NULL").values())

    def _handler(self, attempt: Callback) -> None:
        if not attempt.id.startswith("cancelled"):
            attempt.send(attempt.id.encode(), destination="email")
        attempt.send(f"event {attempt.id}".encode())

    def _call(self, outgoing: Callback) -> None:
        kind, _, rest = outgoing.text.partition(" ")
        if kind == "event":
            self.events.append(rest)
            return
        if kind == "timeout":
            self.timeout(outgoing)
        if kind in ("timeout", "refused"):
            raise Raise("later")
        self.was_leased[outgoing.text] = self._world.unsent("taken IS TRUE")[outgoing.text]


@scenario(any_edition=True)
def test_an_effect_that_crowds_the_slots_stays_there_and_is_logged_once(world: World) -> None:
    hooks = Webhooks(world, slots=1, publish_timeout=OVER_HALF)
    hooks.time_out(OVER_HALF + 1)  # This call is overdue and then fails, but counts only once.
    expect(hooks.advice(), [])
    hooks.time_out(OVER_HALF - 1)
    eventually(hooks.advice, ["warning"])
    expect(hooks.who_calls(), "slot")

    # A job passes its messages on, waits for them, and stops.
    hooks.events.clear()
    orders = {str(order): [f"{'paid' if order % 3 else 'refused'} {order}", f"cancelled {order}"]
              for order in range(6)}
    finish(hooks.runner.submit(name, key=key) for key, names in orders.items() for name in names)
    hooks.runner.stop().wait()
    for key, names in orders.items():
        expect([name for name in hooks.events if name.endswith(key)],
               [name for name in names if not name.startswith("refused")])
    expect([hooks.was_leased[f"paid {order}"] for order in (1, 2, 4, 5)], [False] * 4)
    untried = [name for name, error in world.unsent("error").items() if not error]
    expect(sorted(untried),
           ["event refused 0", "event refused 3", "event timeout 1", "event timeout 2"])
    expect(hooks.advice(), ["warning"])


@scenario(any_edition=True)
def test_with_a_concurrency_a_consumer_keeps_up_while_some_calls_hang(world: World) -> None:
    hooks = Webhooks(world, slots=2, concurrency=30)
    names = [f"{'good' if number % 4 else 'timeout'} {number}" for number in range(24)]
    finish(map(hooks.runner.handle, names))
    hooks.timeout.wait_for(6)
    eventually(lambda: sorted(hooks.events), sorted(name for name in names if "good" in name))
    expect((world.effects(), hooks.runner.status()), (sorted(names), "ready"))
