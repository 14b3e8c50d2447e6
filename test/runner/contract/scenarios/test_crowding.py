"""An effect whose slow failures fill the slots, while its other calls succeed."""
import time

from harness import Gate, Mailer, Raise, eventually, expect, finish, scenario, wait_until
from harness.callbacks import Callback
from harness.world import World

CROWDING_SECONDS = 23  # for each slot: over three quarters of the period
TAKEOVER_SECONDS = 35


class Webhooks:
    """A runner whose handler sends one message. The first word of the id says how its call ends."""

    def __init__(self, world: World, slots: int, *, is_effect: bool = True,
                 publish_timeout: int = 600) -> None:
        self._world = world
        self._timeout, self.held = Gate(), Gate()
        self._was_leased: dict[str, bool] = {}
        self._is_effect = is_effect
        target = {"mailer": Mailer(self._call, lease=600)} if is_effect else {"publish": self._call}
        self.runner = world.start(
            lambda attempt: attempt.send(attempt.id.encode(), destination="email"),
            slots=slots, pool={"size": slots + 2}, publish_timeout=publish_timeout, **target)

    def time_out(self, count: int) -> None:
        """So many calls fail together, and then one succeeds."""
        calls = []
        for number in range(count):  # one by one, so that they need few connections
            calls.append(self.runner.handle(f"timeout {number}"))
            self._timeout.wait_for(len(calls))
        time.sleep(CROWDING_SECONDS)
        self._timeout.open()
        finish(calls)
        eventually(self.failures, count)  # a slot does not wait for an overdue call
        self.who_calls()

    def fail(self, name: str) -> None:
        """That call fails, and then one succeeds."""
        self.runner.handle(name).wait()
        self.who_calls()

    def who_calls(self) -> str:
        """Has one call succeed."""
        number = self._successes() + 1
        self.runner.handle(name := f"good {number}").wait()
        eventually(self._successes, number)
        return "dispatcher" if self._was_leased[name] else "slot"

    def failures(self) -> int:
        return sum(self._world.unsent("failures > 0 IS TRUE").values())

    def advice(self) -> list[str]:
        return [level for level, _ in self.runner.logged("oncurrency for the effect 'email'")]

    def _successes(self) -> int:
        metrics = self.runner.outbox_metrics()
        counts = metrics["effects"]["email"] if self._is_effect else metrics["publishing"]
        return int(counts["succeeded"])

    def _call(self, outgoing: Callback) -> None:
        match outgoing.text.split()[0]:
            case "good":
                self._was_leased[outgoing.text] = self._world.unsent("taken IS TRUE")[outgoing.text]
            case "held":
                self.held(outgoing)
            case "doomed":
                self.held(outgoing)
                raise Raise("later")
            case "timeout":
                self._timeout(outgoing)
                raise Raise("later")
            case "slow":
                time.sleep(1)
                raise Raise("later")


@scenario(since="1.8", any_edition=True, any_runtime=True)
def test_the_dispatcher_takes_over_an_effect_that_crowds_the_slots(world: World) -> None:
    hooks = Webhooks(world, slots=2)
    hooks.time_out(2)
    expect((hooks.who_calls(), hooks.advice()), ("slot", []), "after a mere outage, the state")
    hooks.fail("slow 1")
    expect(hooks.who_calls(), "dispatcher")

    finish(hooks.runner.handle(f"held {number}") for number in range(6))
    hooks.held.wait_for(4)
    # The slots must not add their calls to those four, even when the failures have ceased.
    time.sleep(TAKEOVER_SECONDS + 2)
    hooks.runner.handle("held last").wait()
    expect(len(hooks.held.arrived), 4)

    hooks.held.open()
    eventually(lambda: hooks.runner.outbox_metrics()["effects"]["email"],
               {"succeeded": 11, "failed": 3})
    wait_until(lambda: hooks.who_calls() == "slot")
    expect(hooks.advice(), ["warning"])


@scenario(since="1.8", any_edition=True, any_runtime=True)
def test_failures_in_the_dispatcher_prolong_a_takeover(world: World) -> None:
    hooks = Webhooks(world, slots=1)
    hooks.time_out(1)
    hooks.fail("slow 1")
    expect(hooks.who_calls(), "dispatcher")

    # While the dispatcher has more calls than there are slots, it keeps the effect.
    finish(hooks.runner.handle(f"doomed {number}") for number in range(2))
    hooks.held.wait_for(2)
    time.sleep(TAKEOVER_SECONDS)
    hooks.held.open()
    eventually(hooks.failures, 4)
    hooks.who_calls()  # it is no longer failing
    expect(hooks.who_calls(), "dispatcher", "after further failures, the caller")


@scenario(since="1.8", any_edition=True, any_runtime=True)
def test_with_too_many_slots_crowding_is_only_logged(world: World) -> None:
    slots = 51 if world.runner_name in ("node", "kysely", "drizzle", "prisma") else 17
    hooks = Webhooks(world, slots)
    hooks.time_out(slots)
    hooks.fail("slow 1")
    hooks.fail("slow 2")
    expect((hooks.who_calls(), hooks.advice()), ("slot", ["warning"]))


@scenario(since="1.8", any_edition=True, any_runtime=True)
def test_crowding_by_overdue_calls_is_only_logged(world: World) -> None:
    """More of them at once would make the runner stuck, and fail its liveness probe."""
    hooks = Webhooks(world, slots=2, publish_timeout=CROWDING_SECONDS)
    hooks.time_out(2)
    hooks.fail("slow 1")
    expect((hooks.who_calls(), hooks.advice()), ("slot", ["warning"]))


@scenario(since="1.8", any_edition=True, any_runtime=True)
def test_the_extra_calls_of_a_takeover_do_not_count_as_abandoned(world: World) -> None:
    """Without the takeover, only one of the two calls would have begun."""
    publish_timeout = 2 * CROWDING_SECONDS
    hooks = Webhooks(world, slots=1, publish_timeout=publish_timeout)
    hooks.time_out(1)
    hooks.fail("slow 1")
    finish(hooks.runner.handle(f"held {number}") for number in range(2))
    hooks.held.wait_for(2)
    time.sleep(publish_timeout + 2)  # the log shows only the first overdue call
    eventually(lambda: (hooks.runner.status(), hooks.runner.status("detail")),
               ("stuck", "1 abandoned handlers or effects are still running"))
    hooks.held.open()
    eventually(hooks.runner.status, "ready")


@scenario(since="1.7", any_edition=True, any_runtime=True)
def test_failures_that_leave_the_slots_enough_time_divert_nothing(world: World) -> None:
    hooks = Webhooks(world, slots=4)
    hooks.time_out(2)
    for number in range(3):
        hooks.fail(f"slow {number}")
    expect((hooks.who_calls(), hooks.advice()), ("slot", []))


@scenario(since="1.7", any_edition=True, any_runtime=True)
def test_a_publisher_that_crowds_the_slots_stays_there(world: World) -> None:
    hooks = Webhooks(world, slots=1, is_effect=False)
    hooks.time_out(1)
    hooks.fail("slow 1")
    expect((hooks.who_calls(), hooks.advice()), ("slot", []))
