"""With the option maintain, a runner or relay removes old records, and nothing else changes."""
import time

import pytest
from harness import SHORT_LIMIT, eventually, expect, names_option, require, scenario, wait_until
from harness.callbacks import Callback
from harness.unpolled import AMPLE, LONG_LIMIT, create, receive
from harness.world import World

RECORDS = "SELECT count(*) FROM idem_inbox"
CALLS = "SELECT coalesce(pg_sequence_last_value('public.calls'), 0)"


def add_old_records(world: World, count: int) -> None:
    if world.edition == "extension":  # or its worker could remove them
        world.sql("ALTER SYSTEM SET idem_inbox.worker = off")
        world.sql("SELECT pg_reload_conf()")
    world.sql("SELECT idem_claim(n::text, 'orders'), idem_finish() FROM generate_series(1, %s) n",
              count)
    world.age("30 days")


def allow(world: World) -> None:
    world.sql("GRANT EXECUTE ON FUNCTION idem_maintain() TO app")


def replace_step(world: World, body: str) -> None:
    """In the body, n is the number of the call. Each step that commits leaves a row."""
    world.sql(f"""
        CREATE SEQUENCE public.calls;
        CREATE TABLE public.step (xid xid8, isolation text, effects bigint);
        ALTER FUNCTION idem_maintain RENAME TO real_maintain;
        CREATE FUNCTION idem_maintain() RETURNS text LANGUAGE plpgsql SECURITY DEFINER AS $$
        DECLARE n int := nextval('public.calls');
        BEGIN
            INSERT INTO public.step SELECT pg_current_xact_id(),
                current_setting('transaction_isolation'), count(*) FROM public.effect;
            {body};
        END $$""")


@scenario(adapters=True)
def test_maintain_removes_old_records(world: World) -> None:
    add_old_records(world, 10)
    allow(world)
    world.tighten()
    expect((create(world).run_due(AMPLE).wait(), world.value(RECORDS)), (True, 10))
    runner = create(world, maintain=True)
    runner.handle("new").wait()
    expect((runner.run_due(AMPLE).wait(), world.value(RECORDS)), (True, 1))
    runner.handle("new").wait()
    expect((world.effects(), runner.warnings()), (["new"], []))


@scenario(any_runtime=True)
def test_replicas_and_the_worker_maintain_one_inbox(world: World) -> None:
    add_old_records(world, 30_000)
    allow(world)
    replicas = [world.create(maintain=True), world.create(maintain=True, relay=True, publish=True)]
    starts = [each.start() for each in replicas]
    if world.value("SELECT current_setting('idem_inbox.worker', true) = 'off'"):
        world.sql("ALTER SYSTEM SET idem_inbox.worker = on")
        world.sql("SELECT pg_reload_conf()")
    for start in starts:
        start.wait()
    replicas[0].handle("new").wait()
    eventually(lambda: world.value(RECORDS), 1)
    expect([each.warnings() for each in replicas], [[], []])


@pytest.mark.parametrize("last", ["nothing", "waiting"])
@scenario(edition="portable", any_runtime=True)
def test_run_due_takes_each_maintenance_step_alone_and_last(world: World, last: str) -> None:
    replace_step(world, f"RETURN ('{{packed, merged, expired, vacuumed, {last}}}'::text[])[n]")
    world.sql("ALTER ROLE app SET default_transaction_isolation = serializable")
    receive(world, "first", "second")
    runner = create(world, maintain=True)
    expect(runner.run_due(AMPLE).wait(), True)
    expect(world.sql("SELECT count(DISTINCT xid), isolation, effects FROM step GROUP BY 2, 3"),
           [(5, "read committed", 2)])


@scenario(edition="portable")
def test_endless_maintenance_shares_a_single_slot(world: World) -> None:
    def count_steps(_: Callback) -> None:
        before = world.value(CALLS)
        time.sleep(0.3)
        steps_meanwhile.append(world.value(CALLS) - before)

    steps_meanwhile = []
    replace_step(world, "PERFORM pg_sleep(0.01); RETURN 'expired'")
    runner = world.start(count_steps, maintain=True, slots=1, grace=LONG_LIMIT)
    wait_until(lambda: world.value(CALLS) > 2)
    runner.handle("delivered").wait()
    receive(world, "stored")
    eventually(world.effects, ["delivered", "stored"])
    calls = world.value(CALLS)
    wait_until(lambda: world.value(CALLS) > calls + 2)
    runner.stop().wait()
    expect((steps_meanwhile, runner.warnings()), ([0, 0], []))


@scenario(edition="portable")
def test_run_due_leaves_endless_maintenance_to_its_next_call(world: World) -> None:
    def has_gone_on() -> bool:
        before = world.value(CALLS)
        relay.run_due(LONG_LIMIT + 5).wait()
        return world.value(CALLS) > before  # a busy machine can miss the two seconds

    replace_step(world, "PERFORM pg_sleep(0.01); RETURN 'expired'")
    relay = create(world, maintain=True, relay=True, publish=True)
    wait_until(has_gone_on)
    wait_until(has_gone_on)
    expect((world.backends("state <> 'idle'"), relay.warnings()), ([], []))


@pytest.mark.parametrize("failure", ["RAISE 'planned failure'", "CALL public.hang()"],
                         ids=["raises", "hangs"])
@scenario(edition="portable")
def test_a_failed_maintenance_step_is_only_logged(world: World, failure: str) -> None:
    replace_step(world, failure)
    world.retry_at_once()
    runner = create(world, maintain=True, time_limit=2 * SHORT_LIMIT)
    for name in ("first", "second"):
        receive(world, name)
        expect((runner.run_due(AMPLE).wait(), runner.status()), (True, "ready"))
    expect((world.effects(), world.value(CALLS)), (["first", "second"], 1))
    expect([level for level, _ in runner.logged("a maintenance step failed")], ["warning"])


@scenario(edition="extension", any_runtime=True)
def test_maintenance_goes_on_once_its_right_is_granted(world: World) -> None:
    add_old_records(world, 10)
    runner = world.start(maintain=True)
    wait_until(runner.warnings)
    runner.handle("new").wait()
    expect((runner.status(), world.value(RECORDS)), ("ready", 11))
    allow(world)
    eventually(lambda: world.value(RECORDS), 1)  # a minute later
    [warning] = runner.warnings()
    require("grant this role EXECUTE on idem_maintain()" in warning, warning)


@scenario(edition="portable", any_runtime=True)
def test_a_relay_says_when_run_due_has_no_time_for_maintenance(world: World) -> None:
    add_old_records(world, 10)
    allow(world)
    relay = create(world, maintain=True, relay=True, publish=True, publish_timeout=1)
    for _ in range(2):
        expect((relay.run_due(LONG_LIMIT + 3).wait(), world.value(RECORDS)), (True, 10))
    [warning] = relay.warnings()
    require("no time for maintenance" in warning and names_option(warning, "time_limit"), warning)
    expect((relay.run_due(AMPLE).wait(), world.value(RECORDS)), (True, 0))
