"""What becomes of a message whose handler fails or misuses its transaction."""
from contextlib import suppress

from harness import Raise, StepFailed, eventually, expect, finish, require, scenario


def ignoring_errors(*statements):
    def handler(attempt):
        for statement in statements:
            with suppress(StepFailed):
                attempt.sql(statement)
    return handler


@scenario(quick=True, adapters=True)
def test_what_is_parked_and_what_is_retried(world):
    parked = {
        "invalid": Raise("invalid"),
        "invalid as a cause": Raise("invalid", within="cause"),
        "invalid in a group": Raise("invalid", within="group"),
        "class 22": "CALL fail('22003')",
        "class 54": "CALL fail('54000')",
    }
    if world.runner_name in ("python", "asyncio"):
        parked["undecodable"] = Raise("unicode")
    retried = {
        "any error": Raise(),
        "later": Raise("later"),
        "much later": Raise("later", after=7200),
        "much later as a cause": Raise("later", after=7200, within="cause"),
        "constraint": "CALL fail('23505')",
        "ignored error": ignoring_errors("CALL fail('23505')"),
        "error in the commit": "INSERT INTO at_commit VALUES ($$CALL fail('23514')$$)",
        "lost connection": "CALL disconnect()",
        "lost in the commit": "INSERT INTO at_commit VALUES ('CALL disconnect()')",
    }
    runner = world.start(parked | retried)
    for name in [*parked, *retried, "healthy"]:
        runner.handle(name).wait()
    expect(world.letters(), dict.fromkeys(parked, "parked") | dict.fromkeys(retried, "retrying"))
    expect(world.column("SELECT message_id::text FROM idem_dead_letters"
                        " WHERE state = 'retrying' AND due_at > now() + '90 min'"),
           ["much later", "much later as a cause"])
    require("planned failure" in world.letters("error")["any error"], "the error was not stored")

    # The broker's copies do not get ahead of the schedule.
    finish([runner.handle("any error"), runner.handle("invalid", redelivered=True)])
    expect((runner.tried(), world.effects()), ([*parked, *retried, "healthy"], ["healthy"]))


@scenario(quick=True)
def test_a_retry_can_be_parked_postponed_and_replayed(world):
    handlers = {"invalid": Raise("invalid"), "later": Raise("later", after=7200)}
    world.retry_at_once()
    runner = world.start(handlers)
    finish(map(runner.receive, handlers))
    eventually(world.letters, {"invalid": "parked", "later": "retrying"})
    expect(world.letters("due_at > now() + '90 min'")["later"], True)
    handlers.clear()
    world.sql("SELECT idem_replay('orders')")
    eventually(world.effects, ["invalid", "later"])
    expect((len(runner.tries), world.letters()), (4, {}))


def test_the_last_try_of_the_schedule_parks(world):
    world.sql("SELECT idem_set_schedule('orders', '1 ms', '1 ms', give_up_after => '1 ms')")
    runner = world.start(Raise())
    runner.handle("a").wait()
    eventually(lambda: [level for level, _ in runner.logged("parked")], ["error"])
    expect((world.letters(), runner.tried()), ({"a": "parked"}, ["a", "a"]))


@scenario(adapters=True, any_edition=True)
def test_a_conflict_repeats_the_transaction(world):
    conflicts = ["CALL fail('40001')", "CALL fail('40P01')",
                 "INSERT INTO at_commit VALUES ($$CALL fail('40001')$$)"]

    def conflict_three_times(attempt):
        if conflicts:
            attempt.sql(conflicts.pop())

    runner = world.start({"passing": conflict_three_times, "lasting": "CALL fail('40001')"},
                         time_limit=600)
    finish(map(runner.handle, ["passing", "lasting"]))
    expect((world.effects(), world.letters()), (["passing"], {"lasting": "retrying"}))
    expect({attempt.try_number for attempt in runner.tries}, {1})


@scenario(adapters=True)
def test_a_handler_that_ends_its_transaction_is_noticed(world):
    half = "INSERT INTO effect VALUES ('half')"
    rollbacks = {"rolls back": ignoring_errors("ROLLBACK"),
                 "chains": ignoring_errors("ROLLBACK AND CHAIN", half),
                 "begins again": ignoring_errors("ROLLBACK", "BEGIN", half)}
    runner = world.start(rollbacks | {"commits": "COMMIT"})
    finish(map(runner.handle, rollbacks))
    expect((world.effects(), world.letters()), ([], dict.fromkeys(rollbacks, "parked")))
    runner.handle("commits", b"half done").wait()
    require("half done" in world.letters("payload").values(), "the commit was not reported")


@scenario(adapters=True)
def test_the_guard_is_satisfied(world):
    runner = world.start({"commits": "COMMIT", "checks": "SET CONSTRAINTS ALL IMMEDIATE"})
    for name in ("new", "checks", "next", "commits"):
        runner.handle(name).wait()
    runner.receive("stored").wait()
    eventually(world.effects, ["checks", "new", "next", "stored"])
    expect(list(world.letters()), ["commits"])


@scenario(any_edition=True)
def test_a_letter_that_is_erased_during_its_try_stays_erased(world):
    with world.server.connect() as operator:
        world.sql("SELECT pg_advisory_lock(1)")
        runner = world.start("SELECT 1 / length(pg_advisory_xact_lock(1)::text)")
        runner.receive("private").wait()
        waiting = "SELECT count(*) FROM pg_locks WHERE NOT granted"
        eventually(lambda: world.value(waiting), 1)
        operator.pgconn.send_query(b"CALL idem_erase('orders', ARRAY['private'])")
        eventually(lambda: world.value(waiting), 2)
        world.sql("SELECT pg_advisory_unlock(1)")
        while result := operator.pgconn.get_result():
            expect(result.error_message, b"")
    runner.stop().wait()
    expect(world.letters(), {})


@scenario(any_edition=True)
def test_a_repeated_cause_is_logged_once_and_then_counted(world):
    handlers = {f"order-{n}": Raise("later", f"no stock for order-{n}") for n in range(20)}
    runner = world.start(handlers | {"a\nforged": Raise("invalid", "no address")})
    finish(map(runner.handle, [*handlers, "a\nforged"]))
    expect([level for level, _ in runner.logged("no stock")], ["warning"])
    expect([level for level, _ in runner.logged("no address")], ["error"])
    expect(runner.logged("\nforged"), [])
    runner.stop().wait()
    expect(len(runner.logged("19 more like this")), 1)
