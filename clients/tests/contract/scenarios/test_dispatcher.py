"""The dispatcher: nothing is in the way, and nothing repeats without a cause."""
import re
import time
from itertools import pairwise

from harness import (
    Gate, Mailer, Raise, eventually, expect, finish, require, scenario, wait_until,
)

FAILING_SECONDS = 5  # Failures that have taken this long make a destination count as failing.


def enqueue(world, destination, count=1, key=None):
    """The bodies are "email 1", "email 2" and so on. A key gets the same numbers."""
    world.sql("SELECT idem_enqueue_text('orders', %s, concat_ws(' ', %s::text, n), NULL,"
              " %s::text || n) FROM generate_series(1, %s) n", destination, destination, key, count)


def texts(runner):
    return [outgoing.text for outgoing in runner.published]


def send_id(attempt, destination="out"):
    attempt.send(attempt.id.encode(), destination=destination)


def fail_slowly(_):
    time.sleep(FAILING_SECONDS)
    raise Raise("later")


def is_leased(world, outgoing):
    """Whether the dispatcher is making this call, rather than a handler's slot."""
    return world.unsent("taken IS TRUE")[outgoing.text]


@scenario(any_edition=True)
def test_a_slow_effect_holds_up_neither_events_nor_other_effects(world):
    gate, payments = Gate(), Mailer()
    enqueue(world, "email", 150)
    relay = world.start(relay=True, publish=True, publish_timeout=600,
                        mailers={"email": Mailer(gate, lease=600), "payment": payments})
    gate.wait_for(32)
    enqueue(world, "out")
    enqueue(world, "payment")
    eventually(lambda: (texts(relay), payments.called()), (["out 1"], ["payment 1"]))
    require(len(gate.arrived) <= 100, "the emails have no limit")


@scenario(any_edition=True)
def test_a_destination_that_keeps_failing_occupies_no_slot(world):
    hanging = Gate()

    def publish(outgoing):
        if outgoing.text == "first":
            fail_slowly(outgoing)
        if outgoing.destination == "out":
            hanging(outgoing)

    def handler(attempt):
        attempt.send(attempt.id.encode(), destination="well" if attempt.id == "other" else "out")

    world.sql("SELECT idem_set_schedule('orders', '1 hour', '1 hour')")
    runner = world.start(handler, publish=publish, publish_timeout=600, slots=1)
    for name in ("first", "second", "third", "other"):
        runner.handle(name).wait()
    expect(texts(runner), ["other"])
    hanging.open()
    eventually(lambda: sorted(texts(runner)), ["other", "second", "third"])


@scenario(quick=True, any_edition=True, any_runtime=True)
def test_one_slow_failure_diverts_no_healthy_destination(world):
    gate, leased = Gate(), {}

    def publish(outgoing):
        if outgoing.text == "slow":
            gate(outgoing)
            raise Raise()
        leased[outgoing.text] = is_leased(world, outgoing)

    runner = world.start(send_id, publish=publish, publish_timeout=600, slots=2)
    slow = runner.handle("slow")
    gate.wait_for()
    time.sleep(FAILING_SECONDS)
    runner.handle("meanwhile").wait()
    gate.open()
    slow.wait()
    runner.handle("afterwards").wait()
    expect(leased, {"meanwhile": False, "afterwards": False})


@scenario(any_edition=True)
def test_a_failing_effect_overlaps_no_more_than_the_slots_and_returns_to_them(world):
    gate, names, leased = Gate(), [f"m{number}" for number in range(8)], []
    scripts = dict.fromkeys(names, gate) | {
        "first": fail_slowly, "last": lambda outgoing: leased.append(is_leased(world, outgoing))}
    runner = world.start(lambda attempt: send_id(attempt, "email"), slots=2, publish_timeout=600,
                         mailer=Mailer(scripts, lease=600))
    for name in ("first", *names):
        runner.handle(name).wait()
    gate.wait_for(2)
    time.sleep(2)  # The dispatcher's patience would have ended by now.
    expect(len(gate.arrived), 2)
    gate.open()
    eventually(lambda: (list(world.unsent("id")), runner.outbox_metrics()["effects"]["email"]),
               (["first"], {"succeeded": 8, "failed": 1}))
    runner.handle("last").wait()
    expect(leased, [False])


@scenario(quick=True, any_edition=True, any_runtime=True)
def test_polls_slow_down_once_they_find_nothing(world):
    def count_polls():
        return len(re.findall(r"idem_unsent_(lease|take)\(", world.server.log.read_text()))

    world.sql("ALTER ROLE app SET log_statement = 'all'")
    world.sql("SELECT idem_claim('a', 'orders'); SELECT idem_send('out', 'a'), idem_finish()")
    relay = world.start(relay=True, publish=True)
    wait_until(lambda: relay.published)
    time.sleep(2)
    before, started = count_polls(), time.monotonic()
    time.sleep(2)
    polls, seconds = count_polls() - before, time.monotonic() - started
    require(before and polls <= 2 * seconds + 3, f"{polls} polls in {seconds:.1f} seconds")


@scenario(any_edition=True)
def test_polls_pause_longer_when_the_server_answers_slowly(world):
    def polls():
        return list(map(float, re.findall(r"LOG:  poll at (\S+)", world.server.log.read_text())))

    slowly = """BEGIN RAISE LOG 'poll at %', extract(epoch FROM clock_timestamp());
                      PERFORM pg_sleep(0.1);"""
    lease = world.value("SELECT pg_get_functiondef(oid) FROM pg_proc WHERE proname = '_idem_lease'")
    world.sql(lease.replace("BEGIN", slowly, 1))
    enqueue(world, "out")
    world.start(relay=True, publish=True)
    wait_until(lambda: len(polls()) >= 7)
    # The confirmation may cut two pauses short. Quick polls would come every 0.14 seconds.
    gaps = sorted(later - earlier for earlier, later in pairwise(polls()))
    require(gaps[2] > 0.45, f"the seconds between polls were {gaps}")


@scenario(any_edition=True, any_runtime=True)
def test_a_delay_of_zero_does_not_make_a_loop_spin(world):
    times = {"handler": [], "effect": []}

    def refuse(name):
        times[name].append(time.monotonic())
        raise Raise("later", after=0)

    # With one slot, the retry loop asks again as soon as the try has ended.
    runner = world.start({"a": lambda attempt: send_id(attempt, "email"),
                          "b": lambda _: refuse("handler")},
                         mailer=Mailer(lambda _: refuse("effect")), slots=1)
    finish(map(runner.handle, "ab"))
    wait_until(lambda: all(len(each) >= 5 for each in times.values()))
    for name, (_, *retries) in times.items():
        pause = min(later - earlier for earlier, later in pairwise(retries))
        require(pause > 0.45, f"the {name} was tried again after {pause:.2f} seconds")


@scenario(any_edition=True, any_runtime=True)
def test_a_short_delay_is_honored_for_ten_tries(world):
    times = {"idem_letter": [], "idem_outbox": []}

    def refuse(table):
        times[table].append(time.monotonic())
        raise Raise("later", after=0.05)

    # A busy machine lengthens every pause, so the short ones are read from what is stored.
    world.sql("""
        CREATE FUNCTION note_short_delay() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            INSERT INTO public.effect SELECT TG_TABLE_NAME || ' ' || coalesce(NEW.failures, 1)
            WHERE NEW.due_at IS DISTINCT FROM OLD.due_at
              AND NEW.due_at <= clock_timestamp() + '50 ms';
            RETURN NULL;
        END $$""")
    for table in times:
        world.sql(f"""
            CREATE TRIGGER note_short_delay AFTER UPDATE ON {table} FOR EACH ROW
            EXECUTE FUNCTION note_short_delay()""")
    runner = world.start({"a": lambda attempt: send_id(attempt, "email"),
                          "b": lambda _: refuse("idem_letter")},
                         mailer=Mailer(lambda _: refuse("idem_outbox")), slots=1)
    finish(map(runner.handle, "ab"))
    wait_until(lambda: all(len(each) >= 13 for each in times.values()))
    for table, tries in times.items():
        expect(world.history(table)[:10], [f"{table} {number}" for number in range(1, 11)])
        pause = min(later - earlier for earlier, later in pairwise(tries[10:]))
        require(pause > 0.45, f"a late try in {table} came after {pause:.2f} seconds")


@scenario(any_edition=True, any_runtime=True)
def test_a_long_send_is_published_once(world):
    bodies = [str(number) for number in range(45)]

    def handler(attempt):
        for body in bodies:
            attempt.send(body.encode())

    # This takes longer than the two timeouts after which a dispatcher takes what is left.
    runner = world.start(handler, publish=lambda _: time.sleep(0.2), publish_timeout=3)
    runner.handle("a").wait()
    eventually(lambda: world.backlog("unsent"), 0)
    expect(texts(runner), bodies)


@scenario(any_runtime=True)
def test_what_is_being_published_stays_leased(world):
    gate = Gate()
    world.sql("SELECT idem_claim('old', 'orders'); SELECT idem_send('out', 'by its duplicate');"
              " SELECT idem_finish()")
    # Soon a dispatcher would take it: after two timeouts, or in Node.js after a minute.
    is_node = world.runner_name in ("node", "kysely", "drizzle", "prisma")
    world.age("46 s" if is_node else "15 min")
    enqueue(world, "out")
    runner = world.start(publish=gate, publish_timeout=600, publish_concurrency=2)
    duplicate = runner.handle("old")
    gate.wait_for(2)
    lease_end = world.unsent("leased_until")["out 1"]
    wait_until(lambda: world.unsent("leased_until")["out 1"] > lease_end)
    expect(world.sql("SELECT id FROM idem_unsent_lease('orders', older_than => '0')"), [])
    gate.open()
    duplicate.wait()
    eventually(lambda: world.backlog("unsent"), 0)
    expect(len(gate.arrived), 2)


@scenario(any_runtime=True)
def test_a_failure_waits_for_the_schedule_and_not_for_a_lease(world):
    offered = []

    def fail_twice(outgoing):
        offered.append(outgoing.text)
        if len(offered) <= 2:
            raise Raise()

    def handler(attempt):
        attempt.send(b"first")
        attempt.send(b"second")

    world.retry_at_once()
    world.start(handler, publish=fail_twice, publish_timeout=600).handle("a").wait()
    eventually(lambda: offered, ["first"] * 3 + ["second"])


@scenario(any_edition=True)
def test_a_publisher_overlaps_only_with_keys_or_the_option(world):
    gate = Gate()
    enqueue(world, "unkeyed", 3)
    runner = world.start(publish=gate, publish_timeout=600, grace=0)
    gate.wait_for()
    enqueue(world, "keyed", 40, key="k")
    gate.wait_for(41)
    time.sleep(1)  # A relay's patience would have ended by now.
    expect(len(gate.arrived), 41)

    # Stopping gives the leases back, so the next process need not wait for them.
    runner.stop().wait()
    expect(set(world.unsent("(failures, taken, due_at <= now())::text").values()), {"(0,,t)"})
    gate = Gate()
    world.start(publish=gate, publish_timeout=600, publish_concurrency=42)
    gate.wait_for(42)
    expect(sum(world.unsent("taken IS TRUE").values()), 42)


@scenario(any_edition=True, any_runtime=True)
def test_a_relay_holds_only_so_many_bytes(world):
    gate = Gate()
    world.sql("SELECT idem_enqueue_text('orders', 'out', rpad(n::text, 6000000), NULL, n::text)"
              " FROM generate_series(1, 6) n")
    world.start(relay=True, publish=gate, publish_timeout=600)
    gate.wait_for(3)
    lease_end = world.value("SELECT min(leased_until) FROM idem_outbox")
    wait_until(lambda: world.value("SELECT min(leased_until) FROM idem_outbox") > lease_end)
    expect(world.value("SELECT count(taken) FROM idem_outbox"), 3)


@scenario(adapters=True, any_edition=True)
def test_a_relay_takes_at_read_committed(world):
    world.sql("""
        ALTER ROLE app SET default_transaction_isolation = serializable;
        CREATE FUNCTION note_isolation() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            INSERT INTO public.effect VALUES (current_setting('transaction_isolation'));
            RETURN NULL;
        END $$;
        CREATE TRIGGER note_isolation AFTER DELETE ON idem_outbox
            FOR EACH ROW EXECUTE FUNCTION note_isolation()""")
    enqueue(world, "out")
    world.start(relay=True, publish=True)
    eventually(world.effects, ["read committed"])


@scenario(any_edition=True, any_runtime=True)
def test_results_and_the_oldest_age_are_measured(world):
    def handler(attempt):
        attempt.send(attempt.id.encode(), destination=attempt.id.split()[0])

    def publish(outgoing):
        if "bad" in outgoing.text:
            raise Raise("invalid")

    enqueue(world, "out", 2)
    runner = world.start(handler, publish=publish, mailer=Mailer(publish))
    finish(map(runner.handle, ["out", "out bad", "email", "email bad", "email bad too"]))
    world.age("1 hour")
    wait_until(lambda: (runner.outbox_metrics()["oldest_unsent_seconds"] or 0) >= 3600)
    eventually(lambda: [runner.outbox_metrics()[name]
                        for name in ("publishing", "effects", "dropped")],
               [{"succeeded": 3, "failed": 1}, {"email": {"succeeded": 1, "failed": 2}}, 0])
