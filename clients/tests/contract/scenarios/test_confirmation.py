"""A message is not acknowledged on a library's word that it has committed."""
import re

from harness import Raise, expect, require, scenario
from harness.callbacks import Callback
from harness.runner import Runner
from harness.world import World

# Their packages cannot see the answer to COMMIT.
RUNNERS = ["node", "sqlalchemy", "sqlalchemy-async", "asyncpg", "efcore"]
CONTENT = {"body": "", "headers": {}, "redelivered": False}


def create(world: World, **options: object) -> Runner:
    def spoil_commit(attempt: Callback) -> None:
        runner.call("spoil_commit", key=attempt.key).wait()

    runner: Runner = world.create({"spoiled": spoil_commit, "failing": Raise()},
                                  pool={"own_adapter": world.runner_name == "node", "hooks": True},
                                  **options)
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


@scenario(only=RUNNERS)
def test_the_question_is_asked_inside_a_transaction(world: World) -> None:
    """A pooler may send a lone SELECT to a replica, which does not know the commit yet."""
    world.sql("ALTER ROLE app SET log_statement = 'all'")
    world.sql("ALTER SYSTEM SET log_line_prefix = '%p '")
    world.sql("SELECT pg_reload_conf()")
    runner = create(world)
    runner.start().wait()
    for name in ("spoiled", *"abcdefghijklmnop"):  # a warm connection may ask in another way
        runner.handle(name).wait()

    is_open, were_inside = {}, set()
    for pid, statement in re.findall(r"^(\d+) LOG: +(?:statement|execute .*?): (.*(?:\n\t.*)*)",
                                     world.server.log.read_text(), re.MULTILINE):
        if statement.startswith(("BEGIN", "COMMIT", "ROLLBACK")):
            is_open[pid] = statement.startswith("BEGIN")
        if "pg_xact_status(" in statement:
            were_inside.add(is_open.get(pid))
    expect(were_inside, {True})


def always_answer(world: World, answer: str) -> None:
    """Every question about a transaction gets this answer, although all of them commit."""
    world.sql(f"""ALTER FUNCTION pg_catalog.pg_xact_status RENAME TO true_status;
                  CREATE FUNCTION pg_catalog.pg_xact_status(xid8) RETURNS text
                  LANGUAGE plpgsql AS $$ BEGIN {answer}; END $$""")


def handle_with_answer(world: World, answer: str) -> None:
    runner = create(world)
    runner.start().wait()
    always_answer(world, answer)
    for name in ("sound", "failing", ""):
        runner.handle(name).wait()
    letters = world.letters()
    expect((world.effects(), letters.pop("failing"), world.letters("failures")["failing"]),
           (["sound"], "retrying", 1))
    expect(list(letters.values()), ["parked", "parked"])


# EF Core's runner asks only after a hook has spoiled the transaction.
@scenario(only=RUNNERS[:-1])
def test_handle_returns_and_parks_once_if_no_commit_is_confirmed(world: World) -> None:
    handle_with_answer(world, "RETURN 'in progress'")


@scenario(only=RUNNERS[:-1])
def test_handle_returns_and_parks_once_if_no_transaction_is_known(world: World) -> None:
    handle_with_answer(world, "RETURN true_status('4000000000')")


@scenario(only=RUNNERS[:-1])
def test_a_mismatch_or_a_redelivery_is_kept_once_if_no_commit_is_confirmed(world: World) -> None:
    """A consumer cannot look a mismatch up, so it parks the content under a substitute id too."""
    runner = create(world, polling=False)
    runner.handle("known").wait()
    always_answer(world, "RETURN 'in progress'")
    runner.handle("known").wait()
    runner.handle("known", b"other").wait()
    runner.handle("known", b"redelivered", redelivered=True).wait()
    runner.handle("new", b"stored", redelivered=True).wait()
    expect(world.column("SELECT body_text FROM idem_dead_letters WHERE error ~ 'known.*mismatch'"),
           ["other", "redelivered"])
    world.sql("DROP FUNCTION pg_xact_status; ALTER FUNCTION true_status RENAME TO pg_xact_status")
    runner.run_due(600).wait()
    expect(world.effects(), ["known", "new"])
