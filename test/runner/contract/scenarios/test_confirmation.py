"""A message is not acknowledged on a library's word that it has committed."""
from harness import expect, require, scenario
from harness.callbacks import Callback
from harness.runner import Runner
from harness.world import World

# Their packages cannot see the answer to COMMIT.
RUNNERS = ["node", "sqlalchemy", "sqlalchemy-async", "asyncpg"]
CONTENT = {"body": "", "headers": {}, "redelivered": False}


def create(world: World) -> Runner:
    def spoil_commit(attempt: Callback) -> None:
        runner.call("spoil_commit", key=attempt.key).wait()

    runner: Runner = world.create({"spoiled": spoil_commit},
                                  pool={"own_adapter": world.runner_name == "node"})
    return runner


def expect_parked(world: World, runner: Runner) -> None:
    expect((world.effects(), world.letters()), (["sound"], {"spoiled": "parked"}))
    expect(runner.tried(), ["spoiled", "sound"])
    error = world.letters("error")["spoiled"]
    require("has not confirmed the commit" in error, f"an unclear error: {error}")


@scenario(quick=True, only=RUNNERS)
def test_a_runner_parks_a_try_whose_commit_is_not_confirmed(world: World) -> None:
    world.retry_at_once()
    runner = create(world)
    runner.start().wait()
    for name in ("spoiled", "sound"):
        runner.handle(name).wait()
    expect_parked(world, runner)


@scenario(only=RUNNERS)
def test_an_own_loop_parks_a_try_whose_commit_is_not_confirmed(world: World) -> None:
    runner = create(world)
    expect([runner.call("process", id=name, **CONTENT).wait()
            for name in ("spoiled", "sound")], ["dead", "ack"])
    expect_parked(world, runner)
