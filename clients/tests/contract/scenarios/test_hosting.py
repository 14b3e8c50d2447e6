"""Probes, starting in the background, and testing a handler."""
import time

from harness import (
    SHORT_LIMIT, Gate, Mailer, Raise, eventually, expect, expect_to_wait, finish, require, scenario,
    wait_until,
)


def levels(runner, part):
    return [level for level, _ in runner.logged(part)]


@scenario(any_edition=True)
def test_the_status_follows_the_database_and_each_source(world):
    runner = world.create()
    expect(runner.status(), "starting")
    runner.start().wait()
    expect((runner.status(), levels(runner, "started")), ("ready", ["info"]))

    for what, source in [("waiting", "one"), ("error", "two"), ("ready", "one")]:
        runner.call("report", what=what, source=source).wait()
        expect(runner.status(), "waiting_for_broker")
    require("broker is away" in runner.status("detail"), "the status does not say why")
    runner.call("report", what="ready", source="two").wait()
    expect((runner.status(), len(runner.warnings())), ("ready", 1))
    expect(levels(runner, "recovered"), ["info"])

    world.server.crash()
    eventually(runner.status, "waiting_for_database")
    world.server.start()
    eventually(runner.status, "ready")
    wait_until(lambda: len(runner.logged("recovered")) > 1)

    runner.stop().wait()
    expect(runner.status(), "stopped")


@scenario(any_edition=True)
def test_abandoned_handlers_make_a_runner_stuck(world):
    gate = Gate()
    runner = world.start(gate, slots=2, time_limit=SHORT_LIMIT)
    # On a busy machine, a try can time out before it reaches the gate.
    names = map(str, range(100))
    for count, state in [(1, "ready"), (2, "stuck")]:
        while len(gate.arrived) < count:
            runner.handle(next(names)).wait()
        eventually(runner.status, state)
    gate.open()
    eventually(runner.status, "ready")


@scenario(any_edition=True)
def test_a_host_starts_while_the_database_is_away(world):
    world.server.crash()
    runner = world.create()
    runner.start(wait=False).wait()
    names = ["c", "a", "d", "b"]
    calls = [runner.submit(name, key="k") for name in names]
    runner.receive("webhook").error()
    eventually(runner.status, "waiting_for_database")
    expect_to_wait(calls)
    world.server.start()
    calls[-1].wait()
    expect((world.history(), runner.status()), (names, "ready"))
    runner.stop().wait()

    runner.create(schema="nowhere").wait()
    runner.start(wait=False).wait()
    wait_until(lambda: "nowhere" in str(runner.status("detail")))
    eventually(lambda: levels(runner, "nowhere"), ["error"])
    expect(runner.status(), "stopped")
    require(runner.handle("refused").outcome() != "returned", "a message was accepted")


# relay() calls start(). In Node.js only relay() itself has this effect, which its own tests cover.
@scenario(any_edition=True, only=["python", "asyncio"])
def test_a_webhook_waits_only_for_the_first_attempt_of_a_start(world):
    world.network.is_silent = True
    runner = world.create(time_limit=600)
    runner.start()
    wait_until(lambda: world.network.links)
    delivery, webhook = runner.handle("delivery"), runner.receive("early")
    time.sleep(1)
    expect_to_wait([delivery, webhook])
    with world.network.outage():
        for call in (webhook, runner.receive("late")):
            require("database is unavailable" in call.error(), f"another error: {call.error()}")
        world.network.is_silent = False
    finish([delivery])
    runner.receive("again").wait()


@scenario(any_edition=True)
def test_try_once_runs_only_the_handler(world):
    def handler(attempt):
        attempt.send(b"", {"a": "b"}, properties={"type": "reserved"})
        attempt.send(b"", destination="email")

    world.sql("SELECT idem_receive('letter', 'orders', '')")
    mailer = Mailer()
    runner = world.create({"a": handler, "bad": Raise("invalid", "no address")}, publish=True,
                          mailer=mailer, find_id="id")
    result = runner.try_once(None, headers={"id": "a"}).wait()
    event, email = result["sent"]
    expect((result["outcome"], event["headers"], event["properties"]["type"], email["destination"]),
           ("claimed", {"a": "b"}, "reserved", "email"))
    expect(runner.try_once("a").wait(), {"outcome": "duplicate", "sent": []})
    expect(runner.try_once("a", b"other content").wait()["outcome"], "mismatch")
    error = runner.try_once("bad").error()
    require("InvalidMessage" in error and "no address" in error, f"another error: {error}")
    runner.try_once(None).error()
    expect((world.effects(), runner.published, mailer.calls), (["a"], [], []))
    expect(world.column("SELECT message_id::text FROM idem_letter"), ["letter"])
