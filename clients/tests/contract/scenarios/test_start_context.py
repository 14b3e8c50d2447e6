"""No message runs in the context of the request that happened to start a loop."""
from harness import eventually, expect, scenario
from harness.runner import Runner
from harness.world import World


def contexts(runner: Runner) -> dict[str, str | None]:
    return {each.id: each.context for each in runner.tries}


@scenario(quick=True, any_edition=True, only=["node"])
def test_a_runner_that_was_never_started_has_no_tenant(world: World) -> None:
    runner = world.create()
    for tenant in ("acme", "globex"):
        runner.receive(tenant, context=tenant).wait()
    eventually(lambda: contexts(runner), {"acme": None, "globex": None})


@scenario(any_edition=True, only=["asyncio", "node"])
def test_the_context_of_start_holds_without_polling(world: World) -> None:
    runner = world.create(polling=False, time_limit=100)
    runner.start(context="start").wait()
    runner.receive("a", context="acme").wait()
    expect(runner.run_due(600, context="globex").wait(), True)
    expect(contexts(runner), {"a": "start"})
