"""An own loop judges a handler that ends its transaction as the runner does."""
from contextlib import suppress

from harness import Raise, StepFailed, expect, scenario
from harness.callbacks import Callback, encode
from harness.runner import Runner
from harness.world import World

RUNNERS = ["dotnet", "python", "asyncio", "sqlalchemy", "django", "node", "prisma"]

WRITE = "INSERT INTO effect (message_id) VALUES ('{}')"


def process(runner: Runner, message_id: str) -> str:
    content = {"body": encode(b"body"), "headers": {}, "redelivered": False}
    return runner.call("process", id=message_id, **content).wait()


@scenario(quick=True, only=RUNNERS)
def test_an_own_loop_parks_a_handler_that_goes_on_after_its_transaction(world: World) -> None:
    def goes_on(attempt: Callback) -> None:
        # With the chain, only the server can tell that the claim is gone.
        attempt.sql("ROLLBACK AND CHAIN")
        attempt.sql(WRITE.format(attempt.id))
        if attempt.id == "swallows":
            with suppress(StepFailed):
                attempt.send(b"sent")
        elif attempt.id != "returns":
            attempt.send(b"sent")

    names = ["returns", "sends", "swallows"]
    runner = world.create(goes_on)
    expect([process(runner, name) for name in names], ["dead"] * len(names))
    expect(world.letters("state = 'parked' AND error ~ 'ended the'"), dict.fromkeys(names, True))
    expect([process(runner, name) for name in names], ["ack"] * len(names))
    expect((runner.tried(), world.effects(), world.unsent("destination")), (names, [], {}))


@scenario(only=RUNNERS, any_edition=True)
def test_an_own_loop_parks_a_handler_that_commits(world: World) -> None:
    runner = world.create("COMMIT")
    expect(process(runner, "a"), "dead")
    expect((runner.tried(), world.effects(), world.letters()), (["a"], [], {"a": "parked"}))


@scenario(quick=True, only=RUNNERS)
def test_an_own_loop_retries_a_handler_that_rolls_back_and_fails(world: World) -> None:
    def fails_once(attempt: Callback) -> None:
        if len(runner.tries) == 1:
            attempt.sql("ROLLBACK")
            raise Raise

    runner = world.create(fails_once)
    expect(process(runner, "a"), "ack")
    expect((world.effects(), world.letters()), (["a"], {}))
