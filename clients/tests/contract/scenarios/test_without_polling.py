"""A runner or relay with polling turned off, for a host that freezes between requests."""
import time
from collections.abc import Callable

from harness import (
    SHORT_LIMIT, Gate, Mailer, Raise, eventually, expect, expect_to_wait, finish, names_option,
    require, scenario, wait_until,
)
from harness.callbacks import Callback
from harness.unpolled import AMPLE, LONG_LIMIT, RESERVE, WINDOW, create, receive, run_until_late
from harness.world import World
from waiting import TIMEOUT

QUIET_SECONDS = 3  # longer than any pause between polls


def expect_to_stay(read: Callable[[], object], what: str) -> None:
    before = read()
    time.sleep(QUIET_SECONDS)
    expect(read(), before, what)


@scenario(quick=True, adapters=True)
def test_stored_work_waits_for_run_due(world: World) -> None:
    def handler(attempt: Callback) -> None:
        if attempt.id == "retried" and attempt.try_number == 1:
            raise Raise()
        keyed = {"ordering_key": "k"} if attempt.id == "keyed" else {}
        attempt.send(attempt.id.encode(), properties=keyed)
        attempt.send(attempt.id.encode(), destination="email", properties=keyed)

    def statements() -> int:
        return world.server.log.read_text().count("LOG:")

    world.tighten()
    world.retry_at_once()
    world.sql("ALTER ROLE app SET log_statement = 'all'")
    mailer = Mailer()
    runner = create(world, handler, publish=True, mailer=mailer)
    finish([*map(runner.handle, ["direct", "keyed", "retried"]), runner.receive("webhook"),
            runner.handle("redelivered", redelivered=True)])
    expect_to_stay(statements, "the number of statements")
    expect((world.effects(), [each.text for each in runner.published], mailer.called()),
           (["direct", "keyed"], ["direct"], ["direct"]))

    for link in world.network.sessions():  # as when a database goes to sleep
        link.cut()
    expect(runner.run_due(AMPLE).wait(), True)
    names = ["direct", "keyed", "redelivered", "retried", "webhook"]
    expect((world.effects(), sorted(each.text for each in runner.published), mailer.called()),
           (names, names, names))
    expect((world.letters(), world.backlog("unsent + received")), ({}, 0))
    receive(world, "later")
    expect_to_stay(statements, "after run_due(), the number of statements")
    expect(world.effects(), names)


@scenario(any_edition=True)
def test_without_polling_nothing_connects_before_the_first_call(world: World) -> None:
    world.sql("SELECT idem_enqueue_text('orders', 'out', 'first')")
    relay = create(world, relay=True, publish=True)
    runner = create(world)
    time.sleep(1)
    expect(world.network.links, [])
    expect((relay.run_due(AMPLE).wait(), world.backlog("unsent")), (True, 0))

    # Nor does an explicit start begin to poll.
    receive(world, "webhook")
    world.sql("SELECT idem_enqueue_text('orders', 'out', 'second')")
    finish([runner.start(), relay.start()])
    expect_to_stay(lambda: sum(link.round_trips for link in world.network.links), "the traffic")
    expect((runner.tried(), [each.text for each in relay.published]), ([], ["first"]))
    finish([runner.stop(), relay.stop()])
    expect([each.run_due(AMPLE).outcome() for each in (runner, relay)], ["stopped"] * 2)


@scenario(any_edition=True)
def test_without_polling_no_delivery_waits_for_the_retry_loop(world: World) -> None:
    def fail_once(attempt: Callback) -> None:
        if attempt.try_number == 1:
            raise Raise()

    world.retry_at_once()
    receive(world, "left over")
    runner = create(world, {"k 0": fail_once}, slots=1)
    line = [f"k {number}" for number in range(6)]
    for name in line:
        (runner.receive if name == "k 3" else runner.handle)(name, key="k").wait()
    runner.handle("unkeyed").wait()
    expect(world.effects(), ["unkeyed"])
    expect(runner.run_due(AMPLE).wait(), True)
    expect((world.history("k"), world.history("left")), (line, ["left over"]))


@scenario(any_edition=True, any_runtime=True)
def test_run_due_does_not_wait_for_what_is_not_due(world: World) -> None:
    def mail(attempt: Callback) -> None:
        attempt.send(b"refused", destination="email")

    receive(world, "fails", "mails")
    mailer = Mailer(Raise("later"))
    runner = create(world, {"fails": Raise(), "mails": mail}, mailer=mailer)
    for _ in range(2):
        expect(runner.run_due(AMPLE).wait(), True)
        expect((sorted(runner.tried()), mailer.called()), (["fails", "mails"], ["refused"]))
        expect((world.letters(), world.unsent("failures")), ({"fails": "retrying"}, {"refused": 1}))


@scenario(any_edition=True, any_runtime=True)
def test_run_due_tries_crash_suspects_one_at_a_time(world: World) -> None:
    receive(world, "a", "b")
    expect(len(world.sql("SELECT FROM idem_retry_take('orders', 10, '1 min')")), 2)
    world.age("1 day")
    gate = Gate()
    call = create(world, gate).run_due(AMPLE)
    gate.wait_for()
    time.sleep(1)
    expect(len(gate.arrived), 1)
    gate.open()
    expect((call.wait(), world.effects()), (True, ["a", "b"]))


@scenario(any_edition=True)
def test_run_due_begins_no_try_that_might_not_end_in_time(world: World) -> None:
    gate = Gate()
    receive(world, "a", "b", "c")
    runner = create(world, gate, slots=1)  # It cannot send, so publish_timeout does not count.
    call = run_until_late(runner, LONG_LIMIT, gate)
    expect_to_wait([call])
    gate.open()
    expect((call.wait(), len(world.effects())), (False, 1))
    expect(world.sql("SELECT leased_until, due_at <= now() FROM idem_letter"
                     " WHERE settled_at IS NULL"), [(None, True)] * 2)
    expect((runner.run_due(AMPLE).wait(), world.effects()), (True, ["a", "b", "c"]))
    expect([attempt.try_number for attempt in runner.tries], [1, 1, 1])


@scenario(any_edition=True)
def test_run_due_begins_no_effect_that_might_not_end_in_time(world: World) -> None:
    gate = Gate()
    mailer = Mailer(gate, concurrency=1, lease=LONG_LIMIT)
    world.sql("SELECT idem_enqueue_text('orders', 'email', n::text) FROM generate_series(1, 3) n")
    relay = create(world, relay=True, mailer=mailer)  # A relay does not count time_limit.
    call = run_until_late(relay, LONG_LIMIT, gate)
    expect_to_wait([call])
    gate.open()
    expect((call.wait(), len(mailer.calls)), (False, 1))
    expect(list(world.unsent("(coalesce(failures, 0), taken, due_at <= now())::text").values()),
           ["(0,,t)"] * 2)
    expect(world.sql("TABLE idem_attention"), [])
    expect((relay.run_due(AMPLE).wait(), mailer.called()), (True, ["1", "2", "3"]))


@scenario(any_edition=True, any_runtime=True)
def test_a_stored_message_leaves_its_late_effects_to_the_next_call(world: World) -> None:
    def handler(attempt: Callback) -> None:
        attempt.send(b"first", destination="email")
        attempt.send(b"second", destination="email")

    gate, limit = Gate(), 2 * SHORT_LIMIT
    world.retry_at_once()
    receive(world, "a")
    mailer = Mailer({"first": gate}, lease=LONG_LIMIT)
    runner = create(world, handler, mailer=mailer, time_limit=limit)
    call = run_until_late(runner, limit + LONG_LIMIT, gate, delay=limit)
    gate.open()
    expect((call.wait(), mailer.called()), (False, ["first"]))
    expect((runner.run_due(AMPLE).wait(), mailer.called()), (True, ["first", "second"]))


@scenario(any_edition=True)
def test_run_due_refuses_too_few_seconds_and_a_polling_runner(world: World) -> None:
    receive(world, "a")
    runner = world.create(publish=True, polling=False)
    for seconds in (0, 60 + 30 + RESERVE):
        error = runner.run_due(seconds).error()
        require(names_option(error, "time_limit") and names_option(error, "publish_timeout"),
                f"the error does not name the options: {error}")
    runner.create(relay=True, polling=False).wait()
    error = runner.run_due(30 + RESERVE).error()
    require(names_option(error, "publish_timeout"), f"the error does not name the option: {error}")

    for is_relay in (False, True):
        runner.create(relay=is_relay).wait()
        error = runner.run_due(AMPLE).error()
        require(names_option(error, "polling"), f"the error does not name the option: {error}")
    expect(runner.tried(), [])


@scenario(any_edition=True)
def test_calls_of_run_due_may_overlap(world: World) -> None:
    def handler(attempt: Callback) -> None:
        gate(attempt)
        attempt.send(attempt.id.encode(), destination="email", properties={"ordering_key": "k"})

    gate, mailer, names = Gate(), Mailer(), [f"m{number}" for number in range(10, 22)]
    receive(world, *names)
    runners = [create(world, handler, mailer=mailer, slots=2) for _ in range(2)]
    calls = [runner.run_due(AMPLE) for runner in runners for _ in range(2)]
    gate.wait_for(4)
    time.sleep(1)
    expect([len(runner.tries) for runner in runners], [2, 2])  # The calls share the slots.
    gate.open()
    expect([call.wait() for call in calls], [True] * 4)
    expect((world.effects(), mailer.called(), world.backlog("unsent")), (names, names, 0))


@scenario(any_edition=True)
def test_run_due_follows_up_on_work_that_it_took_late(world: World) -> None:
    def handler(attempt: Callback) -> None:
        if attempt.id == "late":
            handling(attempt)
        attempt.send(attempt.id.encode(), destination="email", properties={"ordering_key": "k"})

    handling, mailing = Gate(), Gate()
    mailer = Mailer({"early": mailing})
    runner = create(world, handler, mailer=mailer)
    runner.handle("early").wait()
    call = runner.run_due(AMPLE)
    mailing.wait_for()
    time.sleep(1)  # The retry loop finds nothing.
    receive(world, "late")
    handling.wait_for()
    mailing.open()
    wait_until(lambda: world.backlog("unsent") == 0)
    time.sleep(1)  # Nor does the dispatcher.
    handling.open()
    expect((call.wait(), mailer.called()), (True, ["early", "late"]))


@scenario(any_edition=True)
def test_run_due_waits_through_an_outage(world: World) -> None:
    runner = create(world)
    for name in ("cold", "warm"):
        receive(world, name)
        world.server.crash()
        tried = len(world.network.links)
        call = runner.run_due(AMPLE)
        wait_until(lambda tried=tried: len(world.network.links) > tried + 1)
        expect_to_wait([call])
        world.server.start()
        expect((call.wait(), world.history(name)), (True, [name]))


@scenario(any_edition=True)
def test_without_polling_a_lasting_outage_fails_each_call(world: World) -> None:
    world.retry_at_once()
    runner = create(world, time_limit=SHORT_LIMIT)
    for name in ("cold", "warm"):
        world.server.crash()
        calls = [runner.handle(name), runner.handle(f"{name} keyed", key="k"),
                 runner.handle(name, redelivered=True), runner.receive(name),
                 runner.run_due(SHORT_LIMIT + RESERVE + WINDOW)]
        expect([call.outcome() for call in calls], ["raised"] * len(calls))
        time.sleep(SHORT_LIMIT)  # for a connection that was begun just before the end
        expect_to_stay(lambda: len(world.network.links), "the number of attempts to connect")

        world.server.start()
        wait_until(lambda name=name: runner.handle(name).outcome() == "returned")
    wait_until(lambda: runner.run_due(AMPLE).wait() and world.effects() == ["cold", "warm"])


@scenario(any_edition=True)
def test_without_polling_a_silent_server_fails_each_call(world: World) -> None:
    world.network.is_silent = True
    runner = create(world, time_limit=SHORT_LIMIT)
    calls = [runner.handle("a"), runner.receive("b"),
             runner.run_due(SHORT_LIMIT + RESERVE + WINDOW)]
    expect([call.outcome() for call in calls], ["raised"] * len(calls))
    world.network.is_silent = False
    wait_until(lambda: runner.receive("b").outcome() == "returned")


@scenario(any_edition=True)
def test_without_polling_a_runner_is_ready_between_calls(world: World) -> None:
    runner = create(world, time_limit=SHORT_LIMIT)
    relay = create(world, relay=True, publish=True, time_limit=SHORT_LIMIT, publish_timeout=1)
    seconds = SHORT_LIMIT + RESERVE + WINDOW
    for name in ("cold", "warm"):
        expect((runner.status(), relay.status()), ("ready", "ready"))
        with world.network.outage():
            calls = [runner.handle(name), runner.run_due(seconds), relay.run_due(seconds)]
            expect([call.outcome() for call in calls], ["raised"] * 3)
            eventually(lambda: (runner.status(), relay.status()), ("ready", "ready"))
            calls = [runner.run_due(AMPLE), relay.run_due(AMPLE)]
            eventually(lambda: {runner.status(), relay.status()}, {"waiting_for_database"})
        expect([call.wait() for call in calls], [True, True])

    # These polls fail only after their call has ended.
    relay.create(relay=True, polling=False, time_limit=seconds, publish_timeout=1).wait()
    relay.start().wait()
    world.network.is_silent = True
    links = world.network.silence_sessions()
    relay.run_due(1 + RESERVE + WINDOW).error()
    wait_until(lambda: any(link.ignored_at and link.closed_at for link in links))
    time.sleep(QUIET_SECONDS)
    expect(relay.status(), "ready")


@scenario(any_edition=True, any_runtime=True)
def test_without_polling_a_start_must_succeed_once_it_is_asked_for(world: World) -> None:
    runner = create(world, time_limit=SHORT_LIMIT)
    with world.network.outage():
        runner.start().error()
        expect(runner.status(), "starting")
    wait_until(lambda: runner.receive("a").outcome() == "returned")
    expect(runner.status(), "ready")

    runner.create(polling=False, schema="later").wait()
    runner.receive("b").error()
    expect(runner.status(), "ready")  # The next call may find an inbox.


@scenario(any_edition=True)
def test_without_polling_queued_calls_do_not_each_wait_for_a_silent_server(world: World) -> None:
    runners = [create(world, slots=slots, time_limit=SHORT_LIMIT) for slots in (1, 2, 1)]
    for runner in runners[:2]:  # the last one is cold
        wait_until(lambda runner=runner: runner.start().outcome() == "returned")
    world.network.is_silent = True
    world.network.silence_sessions()
    count = int(2 * TIMEOUT)  # If they took turns, the suite would not wait for the last.
    calls = [runner.submit(f"m{number}", redelivered=number % 3 == 2)
             for number in range(count) for runner in runners]
    wait_until(lambda: all(call.ended.is_set() for call in calls), "all calls have ended")
    expect({call.outcome() for call in calls}, {"raised"})


@scenario(any_edition=True)
def test_without_polling_no_call_waits_behind_retries_through_an_outage(world: World) -> None:
    gate = Gate()
    receive(world, "stored")
    runner = create(world, gate, slots=1, time_limit=SHORT_LIMIT)
    world.retry_at_once()
    running = runner.run_due(AMPLE)
    gate.wait_for()
    with world.network.outage():
        gate.open()  # The stored message keeps the slot, since its failure cannot be recorded.
        require("database is unavailable" in runner.handle("queued").error(), "another error")
        expect_to_wait([running])


@scenario(any_edition=True)
def test_without_polling_a_burst_may_outlast_the_time_limit(world: World) -> None:
    runner = create(world, lambda _: time.sleep(0.5), slots=2, time_limit=3 * SHORT_LIMIT)
    wait_until(lambda: runner.start().outcome() == "returned")
    finish([runner.handle(f"m{number}") for number in range(32)])
