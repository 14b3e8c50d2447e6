"""The check of the inbox's version and of the role's grants, which comes before any message."""
from harness import Mailer, eventually, expect, require, scenario, wait_until
from harness.world import World

RUNNERS = ["python", "asyncio", "node", "dotnet"]
CONTENT = {"body": "", "headers": {}, "redelivered": False}
OUTBOX = ("idem_send, idem_sent, idem_unsent_ready, idem_unsent_lease, idem_unsent_renew,"
          " idem_unsent_release, idem_unsent_report, idem_unsent_fail, idem_unsent_age")


def pretend_version(world: World, version: str) -> None:
    if world.edition == "extension":
        world.sql("UPDATE pg_extension SET extversion = %s WHERE extname = 'idem_inbox'", version)
    else:
        world.sql('CREATE OR REPLACE FUNCTION "In box".idem_version() RETURNS text'
                  f" RETURN '{version}.0'")


@scenario(since="3.1", only=RUNNERS, quick=True, any_runtime=True)
def test_an_inbox_before_the_last_release_is_refused(world: World) -> None:
    """The version comes first, so it needs no grant."""
    world.sql('REVOKE ALL ON ALL FUNCTIONS IN SCHEMA "In box" FROM app')
    for version in ("2.0", "1.9"):
        pretend_version(world, version)
        error = world.create().start().error()
        require(version in error and "needs 3.0 or later" in error, f"an unclear error: {error}")
        expect("ALTER EXTENSION idem_inbox UPDATE" in error, world.edition == "extension")
    error = world.create(relay=True, publish=True).start().error()
    require("needs 3.0 or later" in error, f"a relay's error is unclear: {error}")
    error = world.create().call("process", id="a", **CONTENT).error()
    require("needs 3.0 or later" in error, f"an own loop's error is unclear: {error}")


@scenario(only=RUNNERS, edition="portable", any_runtime=True)
def test_the_last_release_and_every_later_version_is_accepted(world: World) -> None:
    for version in ("3.0", "10.0"):
        pretend_version(world, version)
        world.start().handle(version).wait()
    expect(world.history(), ["3.0", "10.0"])


@scenario(only=RUNNERS, any_runtime=True)
def test_only_a_runner_that_sends_waits_for_the_grants_of_the_outbox(world: World) -> None:
    world.sql(f"REVOKE ALL ON FUNCTION {OUTBOX} FROM app")
    world.start().handle("consumed").wait()

    mailer = Mailer()
    runner = world.create(lambda attempt: attempt.send(b"receipt", destination="email"),
                          mailer=mailer)
    starting = runner.start()
    wait_until(lambda: runner.logged("idem_unsent_lease()") or starting.ended.is_set())
    require(not starting.ended.is_set(), "start() did not wait")
    require(runner.logged("idem_grant("), "the log names no remedy")
    world.sql("SELECT idem_grant('app', 'consumer')")
    starting.wait()
    runner.handle("sent").wait()
    eventually(mailer.called, ["receipt"])
    expect(world.effects(), ["consumed", "sent"])


@scenario(only=RUNNERS, any_edition=True, any_runtime=True)
def test_an_own_loop_takes_no_message_until_it_has_its_grants(world: World) -> None:
    world.sql("REVOKE ALL ON FUNCTION idem_fail FROM app")
    runner = world.create()
    expect(runner.call("process", id="a", **CONTENT).wait(), "retry")
    expect(runner.tried(), [])
    world.sql("SELECT idem_grant('app', 'consumer')")
    expect(runner.call("process", id="a", **CONTENT).wait(), "ack")
    expect(world.effects(), ["a"])
