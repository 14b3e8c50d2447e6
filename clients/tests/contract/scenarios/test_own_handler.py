"""A stored message is never retried by another handler than its own."""
from harness import Raise, eventually, expect, require, scenario
from harness.runner import Runner
from harness.world import World

REMEDY = "each handler its own consumer"


@scenario(quick=True, any_edition=True)
def test_a_second_handler_is_refused_until_the_first_runner_has_stopped(world: World) -> None:
    runner = world.start(Raise())
    runner.handle("refund").wait()
    error = runner.call("start_rival").error()
    require(REMEDY in error and "orders" in error, f"an unclear error: {error}")

    # The rival's handler would succeed, and so close the letter.
    world.operate("SELECT idem_replay('orders')")
    eventually(lambda: (runner.tried(), world.letters("failures")),
               (["refund", "refund"], {"refund": 2}))

    # The error names these two remedies.
    world.sql("SELECT idem_register('payments', owner => 'app')")
    runner.call("start_rival", consumer="payments").wait()
    runner.stop().wait()
    runner.call("start_rival").wait()


@scenario(any_edition=True)
def test_a_new_closure_of_the_same_code_is_the_same_handler(world: World) -> None:
    runner = world.start()
    runner.call("start_rival", same_code=True).wait()
    runner.handle("a").wait()
    expect(world.effects(), ["a"])


@scenario(any_edition=True)
def test_a_consumer_is_held_until_its_last_runner_has_stopped(world: World) -> None:
    runner = world.start()
    runner.call("start_rival", same_code=True).wait()
    runner.stop().wait()
    require(REMEDY in runner.call("start_rival").error(), "an unclear error")


@scenario(only=["python", "asyncio", "dotnet"], any_edition=True)
def test_a_stored_message_of_another_topic_is_parked(world: World) -> None:
    topics = {"own": "pay.v1", "pattern": "fees-eu", "foreign": "refunds", "dot": "pay-v1",
              "longer": "pay.v12", "webhook": None}
    failing = world.start(Raise())
    for name, topic in topics.items():
        failing.handle(name, properties={"topic": topic}).wait()
    failing.stop().wait()

    def replay_with(*sources: list[str]) -> Runner:
        runner: Runner = world.create()
        for names in sources:
            runner.call("add_source_topics", topics=names).wait()
        runner.start().wait()
        world.operate("SELECT idem_replay('orders')")
        return runner

    runner = replay_with(["pay.v1"], ["^fees-"])
    eventually(world.letters, dict.fromkeys(["foreign", "dot", "longer"], "parked"))
    expect(sorted(runner.tried()), ["own", "pattern", "webhook"])
    error = world.letters("error")["foreign"]
    require(all(part in error for part in ("refunds", REMEDY, "renamed")), error)
    eventually(lambda: {level for level, _ in runner.logged("parked")}, {"error"})

    # As the error advises for a topic that was renamed.
    runner.stop().wait()
    replay_with(["pay.v1", "pay-v1"])
    eventually(world.effects, ["dot", "own", "pattern", "webhook"])
