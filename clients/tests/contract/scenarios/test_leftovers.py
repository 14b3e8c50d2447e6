"""What a connection brings along, such as a transaction or a setting, decides no message's fate."""
from harness import expect, scenario
from harness.runner import Runner
from harness.world import World

# Their pools take back a connection that is in a transaction.
RUNNERS = ["node", "kysely", "drizzle", "prisma"]
CONTENT = {"body": "", "headers": {}, "redelivered": False}


def check_leftovers(world: World, runner: Runner) -> None:
    def leave_transaction() -> None:
        runner.call("leave_transaction", statement="INSERT INTO effect VALUES ('abandoned')").wait()

    leave_transaction()
    runner.handle("runner").wait()
    leave_transaction()
    expect(runner.call("process", id="own loop", **CONTENT).wait(), "ack")
    expect((world.effects(), world.backends("state <> 'idle'")), (["own loop", "runner"], []))


@scenario(quick=True, any_edition=True, only=RUNNERS)
def test_no_message_commits_what_the_last_borrower_has_left_open(world: World) -> None:
    check_leftovers(world, world.start(polling=False))


@scenario(quick=True, any_edition=True, only=["node"])
def test_no_message_commits_a_leftover_under_a_programs_own_adapter(world: World) -> None:
    check_leftovers(world, world.start(polling=False, pool={"own_adapter": True}))


@scenario(adapters=True)
def test_a_claim_is_completed_although_the_guard_seemed_to_be_off(world: World) -> None:
    setting = "idem_inbox.require_finish" if world.edition == "extension" else "idem.require_finish"
    world.sql(f"ALTER ROLE app SET {setting} = off")
    world.start(f"SET LOCAL {setting} = on").handle("a").wait()
    expect((world.effects(), world.letters()), (["a"], {}))
