"""An effect or a publisher succeeds only by returning nothing. A value parks its message."""
from harness import Mailer, Return, eventually, expect, finish, require, scenario
from harness.callbacks import Callback, obey
from harness.runner import Runner
from harness.unpolled import AMPLE, create
from harness.world import World

RUNNERS = ["python", "asyncio", "node", "dotnet"]
CONTENT = {"body": "", "headers": {}, "redelivered": False}
REMEDY = "and return nothing"
VALUES = {
    "false": Return(False),
    "zero": Return(0),
    "exception": Return(error="private"),
    "redirect": Return({"status": 308}),
    "refusal": Return({"status": 200, "FailedEntryCount": 1}),
    "receipt": Return({"id": "private", "status": "queued"}),
}


def send_by_name(attempt: Callback, destination: str) -> None:
    """A slot delivers a message without an ordering key, and the dispatcher one with a key."""
    properties = {"ordering_key": attempt.id} if attempt.id in ("zero", "receipt") else {}
    attempt.send(attempt.id.encode(), destination=destination, properties=properties)


def expect_parked_for_good(world: World, runner: Runner) -> None:
    finish(map(runner.handle, VALUES))
    runner.run_due(AMPLE).wait()
    expect(world.unsent("parked"), dict.fromkeys(VALUES, True))
    errors = [*world.unsent("error").values(), *(text for _, text in runner.logged("parked"))]
    require(all(REMEDY in error and "private" not in error for error in errors), f"{errors}")
    expect({level for level, _ in runner.logged("parked")}, {"error"})

    world.age("2 hours")
    finish(map(runner.handle, VALUES))
    runner.run_due(AMPLE).wait()


@scenario(only=RUNNERS, quick=True)
def test_an_effect_that_returns_a_value_is_not_repeated_even_within_its_window(
        world: World) -> None:
    mailer = Mailer(VALUES, was_done=False, idempotency_window=86400)
    runner = create(world, lambda attempt: send_by_name(attempt, "email"), mailer=mailer,
                    returns=True)
    expect_parked_for_good(world, runner)
    expect((mailer.called(), mailer.questions), (sorted(VALUES), []))

    # Its outcome is unknown, so an operator decides.
    keys = {mail.text: f"effect:{mail.idempotency_key}" for mail in mailer.calls}
    for name, action in (("receipt", "done"), ("false", "redo")):
        world.operate("SELECT idem_settle(%s::text, 'orders', 'attempt 1', %s)", keys[name], action)
    corrected = Mailer()
    runner.stop().wait()
    create(world, mailer=corrected).run_due(AMPLE).wait()
    expect(corrected.called(), ["false"])
    expect(set(world.unsent("parked")), VALUES.keys() - {"receipt", "false"})


@scenario(only=RUNNERS, any_edition=True)
def test_a_publisher_that_returns_a_value_is_not_repeated_until_a_replay(world: World) -> None:
    calls = []

    def publish(outgoing: Callback) -> None:
        calls.append(outgoing.text)
        obey(VALUES, outgoing.text, outgoing)

    runner = create(world, lambda attempt: send_by_name(attempt, "out"), publish=publish,
                    returns=True)
    expect_parked_for_good(world, runner)
    expect(sorted(calls), sorted(VALUES))

    runner.stop().wait()
    corrected = world.start(publish=True)
    world.operate("SELECT idem_replay('orders')")
    eventually(lambda: sorted(each.text for each in corrected.published), sorted(VALUES))


@scenario(only=RUNNERS, any_edition=True)
def test_an_own_loop_acknowledges_and_parks_what_returned_a_value(world: World) -> None:
    calls = []

    def publish(outgoing: Callback) -> None:
        calls.append(outgoing.text)
        raise Return(False)

    loop = world.create(lambda attempt: attempt.send(b"event"), publish=publish, returns=True)
    expect([loop.call("process", id="a", **CONTENT).wait() for _ in range(2)], ["ack", "ack"])
    world.age("2 hours")
    expect(loop.call("sweep").wait(), 0)
    expect((calls, world.unsent("parked")), (["event"], {"event": True}))
    expect([level for level, _ in loop.logged(REMEDY)], ["error"])


@scenario(only=RUNNERS)
def test_an_act_that_returns_a_value_is_parked_with_its_handlers_message(world: World) -> None:
    loop = world.create(lambda attempt: attempt.act("orders", "email", returns=503),
                        schema="In box")
    expect(loop.call("process", id="a", **CONTENT).wait(), "dead")
    expect((loop.tried(), world.letters()), (["a"], {"a": "parked", "email": "parked"}))
    require(REMEDY in world.letters("error")["email"], "the error names no remedy")
    world.age("2 hours")
    expect(loop.call("act", consumer="orders", id="email").wait(), "duplicate")
