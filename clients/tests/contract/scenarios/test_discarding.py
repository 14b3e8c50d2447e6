"""What an operator discards does not begin, although a runner has read it already."""
from contextlib import contextmanager

import pytest
from harness import Gate, Mailer, Raise, eventually, expect, require, scenario, wait_until


def discard(world, name):
    expect(world.operate("SELECT idem_settle(%s::text, 'orders', 'unsent', 'discard')", name), True)


def start(world, kinds, script, **options):
    """Returns a runner whose handler sends effects and events, and the texts that have begun."""
    def handler(attempt):
        for number, kind in enumerate(kinds, 1):
            attempt.send(f"{kind} {number}".encode(), destination=kind)

    def begin(outgoing):
        begun.append(outgoing.text)
        script(outgoing)

    begun, mailer = [], Mailer(begin, lease=600)
    return world.start(handler, mailer=mailer, publish=begin, publish_timeout=600, **options), begun


def start_after_a_refusal(world, count, **options):
    """Like start(), once message "a" has sent that many emails and the first has been refused."""
    def refuse_once(_):
        if len(begun) == 1:
            raise Raise("later")

    runner, begun = start(world, count * ["email"], refuse_once, **options)
    runner.handle("a").wait()
    return runner, begun


def expect_no_trace(world, runner):
    runner.stop().wait()
    world.age("1 hour")
    expect((world.sql("TABLE idem_attention"), world.unsent("id"), runner.warnings()), ([], {}, []))


@scenario(quick=True, adapters=True)
def test_a_slot_begins_nothing_after_a_discard(world):
    """An effect notices when it completes, and another before it begins."""
    def handler(attempt):
        for kind in attempt.body.decode().split():
            attempt.send(kind.encode(), destination=kind)

    def begin(outgoing):
        gate(outgoing)

    world.tighten()
    runner = world.start(handler, mailer=Mailer(begin, lease=600), publish=begin,
                         publish_timeout=600)
    for name, kinds in {"a": b"email event email", "b": b"event email event"}.items():
        gate = Gate()
        call = runner.handle(name, kinds)
        gate.wait_for()
        discard(world, name)
        gate.open()
        call.wait()
        expect(len(gate.arrived), 1)
    expect(runner.outbox_metrics()["effects"], {"email": {"succeeded": 1, "failed": 0}})
    expect_no_trace(world, runner)


@scenario(any_runtime=True)
def test_an_effect_waits_for_a_discard_that_has_not_committed(world):
    gate = Gate()
    runner, begun = start(world, ["event", "email"], gate)
    call = runner.handle("a")
    gate.wait_for()
    # Deleting the event would wait too, so only the effect's message goes.
    with world.server.connect() as operator, operator.transaction():
        operator.execute("SELECT idem_sent(ARRAY[id]) FROM idem_outbox WHERE destination = 'email'")
        gate.open()
        wait_until(lambda: len(begun) > 1
                   or world.backends("wait_event_type = 'Lock' AND query ~ 'idem_begin'"))
    call.wait()
    expect(begun, ["event 1"])
    expect_no_trace(world, runner)


@scenario(any_edition=True, any_runtime=True)
def test_the_messages_behind_a_deleted_one_still_leave(world):
    gate = Gate()
    runner, begun = start(world, ["email", "event", "email"], gate)
    runner.handle("a")
    gate.wait_for()
    world.sql("SELECT idem_sent(%s::uuid[])", gate.arrived)
    gate.open()
    eventually(lambda: (begun, world.unsent("id")), (["email 1", "event 2", "email 3"], {}))


@scenario(any_runtime=True)
@pytest.mark.parametrize("key", [None, "customer 7"])
def test_a_dispatcher_does_not_repeat_a_discarded_effect(world, key):
    """The message is discarded while the provider is asked about an interrupted attempt."""
    def handler(attempt):
        attempt.send(destination="email", properties={"ordering_key": key})

    def deny_slowly(outgoing):
        gate(outgoing)
        return False

    gate = Gate()
    mailer = Mailer(Raise(), was_done=deny_slowly, lease=600)
    runner = world.start(handler, mailer=mailer, publish_timeout=600)
    runner.handle("a").wait()
    wait_until(lambda: all(world.unsent("error").values()))
    world.age("90 min")
    gate.wait_for()
    discard(world, "a")
    gate.open()
    runner.stop().wait()
    world.age("1 hour")
    expect((len(mailer.calls), world.sql("TABLE idem_attention")), (1, []))


@scenario(any_runtime=True)
def test_a_slots_work_is_linear_in_its_effects(world):
    """Polls read the outbox too, and a slow run has more of them."""
    count = 100
    runner, begun = start(world, count * ["email"], lambda _: None, polling=False)
    runner.handle("a").wait()
    expect(begun, [f"email {number + 1}" for number in range(count)])
    runner.kill()
    eventually(world.backends, [])  # a session reports its statistics when it ends
    counters = "SELECT {} FROM pg_stat_all_tables WHERE relname = 'idem_outbox'"
    eventually(lambda: world.value(counters.format("n_tup_del")), count)
    rows = world.value(counters.format("idx_tup_fetch + seq_tup_read"))
    require(rows <= 20 * count, f"{rows} rows were read for {count} effects")


@scenario(any_runtime=True)
def test_a_discard_stops_a_long_list_too(world):
    gate = Gate()
    runner, begun = start(world, ["event", *20 * ["email"]], gate)
    call = runner.handle("a")
    gate.wait_for()
    discard(world, "a")
    gate.open()
    call.wait()
    expect(begun, ["event 1"])
    expect_no_trace(world, runner)


@scenario(any_edition=True, any_runtime=True)
@pytest.mark.parametrize("count", [1, 12])
def test_a_duplicate_retries_a_failed_effect_without_polling(world, count):
    runner, begun = start_after_a_refusal(world, count, polling=False)
    runner.handle("a").wait()
    expect(begun, ["email 1", *(f"email {number + 1}" for number in range(count))])


@scenario(any_edition=True, any_runtime=True)
@pytest.mark.parametrize("count", [1, 12])
def test_a_duplicate_retries_an_effect_that_has_failed(world, count):
    runner, begun = start_after_a_refusal(world, count)
    runner.handle("a").wait()
    eventually(lambda: begun, ["email 1", *(f"email {number + 1}" for number in range(count))])


@contextmanager
def race_for_second_email(world):
    """Locks its record, to stop the slot or the dispatcher until the other has come too."""
    def have_both_come():
        """Their statements differ. Python waits at intervals, so they may never wait at once."""
        statements.update(world.column("SELECT query FROM pg_stat_activity"
                                       " WHERE wait_event_type = 'Lock' AND query ~ 'idem_begin'"))
        expect(world.unsent("error")["email 2"], None)
        return len(statements) == 2

    statements = set()
    key = world.unsent("headers -> '$idem_send' ->> 'idempotency_key'")["email 2"]
    wait_until(lambda: world.unsent("held")["email 2"])
    with world.server.connect() as session, session.transaction(force_rollback=True):
        session.execute("SELECT idem_begin(%s::text, 'orders')", [f"effect:{key}"])
        yield
        wait_until(have_both_come, "the slot and the dispatcher wait for the record")


@scenario(any_runtime=True)
def test_a_duplicate_after_a_refusal_does_not_postpone_the_next_effect(world):
    runner, begun = start_after_a_refusal(world, 3)
    with race_for_second_email(world):
        runner.handle("a")
    eventually(lambda: world.unsent("error"), {})
    expect(begun, ["email 1", "email 1", "email 2", "email 3"])


@scenario(only=["python", "dotnet"])
def test_a_duplicate_during_an_effect_does_not_postpone_the_next(world):
    """It reaches another runner. In Node.js, it hands nothing over to the dispatcher."""
    gate = Gate()
    runner, begun = start(world, 3 * ["email"], gate)
    other, begun_by_other = start(world, [], gate)
    runner.handle("a")
    gate.wait_for()
    other.handle("a").wait()
    with race_for_second_email(world):
        gate.open()
    eventually(lambda: world.unsent("error"), {})
    expect(sorted(begun + begun_by_other), ["email 1", "email 2", "email 3"])
