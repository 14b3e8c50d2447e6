"""Order per key, and the order of a single slot. A message's id begins with its key."""
import hashlib
import random
import threading
import time
from functools import partial

from harness import (
    Gate, Raise, eventually, expect, expect_to_wait, finish, names_option, require, scenario,
    wait_until,
)


def series(key, count):
    """Counts down, so that sorting by id cannot pass for keeping the order."""
    return [f"{key}{number:03}" for number in range(count, 0, -1)]


def submit(runner, names, **fields):
    return [runner.submit(name, key=name[0], **fields) for name in names]


def lines(world, column="state"):
    return dict(world.sql(f"SELECT message_id::text, {column} FROM idem_keyed_letters"))


@scenario(any_edition=True)
def test_a_keys_messages_wait_for_each_other_without_a_slot(world):
    handling, publishing, names = Gate(), Gate(), series("a", 20)

    def handler(attempt):
        handling(attempt)
        attempt.send(attempt.id.encode())

    runner = world.start(dict.fromkeys(names, handler), publish=publishing, slots=2,
                         time_limit=600, publish_timeout=600)
    calls = submit(runner, names)
    for gate, other in [(handling, "b1"), (publishing, "b2")]:
        gate.wait_for()
        finish(submit(runner, [other]))
        expect(handling.arrived, names[:1])
        gate.open()
    finish(calls)
    expect((world.history("a"), [each.text for each in runner.published]), (names, names))


@scenario(any_edition=True)
def test_a_letter_is_not_overtaken_while_it_publishes(world):
    gate = Gate()

    def publish(outgoing):
        if outgoing.text in ("a1", "b1"):
            gate(outgoing)

    def published(key):
        return [each.text for each in runner.published if each.text[0] == key]

    runner = world.start(lambda attempt: attempt.send(attempt.id.encode()), publish=publish,
                         publish_timeout=600, slots=5)
    names = ["a1", "a2", "a3", "a4", "a5", "b1", "b2"]
    for name in names[:-1]:
        runner.receive(name, key=name[0]).wait()
    gate.wait_for(2)
    submit(runner, ["b2"])
    # Another key's line gives a2 and b2 the time to overtake, and shows that a slot is left.
    for name in series("c", 3):
        runner.receive(name, key="c").wait()
    eventually(lambda: published("c"), series("c", 3))
    gate.open()
    wait_until(lambda: len(runner.published) >= 10)
    expect(published("a") + published("b"), names)


@scenario(adapters=True)
def test_a_failure_holds_back_its_key_until_an_operator_acts(world):
    world.tighten()
    handlers = {"a1": Raise(), "b1": Raise("invalid")}
    runner = world.start(handlers)
    finish(submit(runner, ["a1", "b1", "c1", "a2", "b2", "a1", "a2"]))
    finish(submit(runner, ["a3"], redelivered=True))
    runner.receive("a4", key="a").wait()
    runner.handle("c1", b"a mismatch", key="c").wait()
    finish([*submit(runner, ["c2"]), runner.handle("no key")])
    expect(lines(world), {"a1": "retrying", "b1": "parked"}
           | dict.fromkeys(["a2", "a3", "a4", "b2"], "held"))
    expect(world.effects(), ["c1", "c2", "no key"])

    handlers.clear()
    world.operate("SELECT idem_replay('orders', ARRAY['a3'])")
    world.operate("SELECT idem_settle('b1', 'orders', 'letter', 'dismiss')")
    eventually(world.effects, ["b2", "c1", "c2", "no key"])
    world.operate("SELECT idem_replay('orders')")
    eventually(lambda: world.history("a"), ["a1", "a2", "a3", "a4"])
    expect([(each.try_number, each.message_key) for each in runner.tries[-4:]],
           [(2, "a"), (1, "a"), (1, "a"), (1, "a")])


@scenario(any_edition=True, any_runtime=True)
def test_every_language_stores_a_key_alike(world):
    def digest(data):
        return "sha256:" + hashlib.sha256(data).hexdigest()

    forms = {"text": ("Zoë's", "Zoë's"), "text as bytes": ("Noël".encode(), "Noël"),
             "longest": ("é" * 512, "é" * 512), "long": ("é" * 513, digest("é".encode() * 513)),
             "binary": (b"\xff\xfe", digest(b"\xff\xfe")), "nul": ("a\0", digest(b"a\0"))}
    runner = world.start(Raise())
    finish(runner.handle(name, key=given) for name, (given, _) in forms.items())
    runner.handle("empty", key="").wait()
    expected = {name: stored for name, (_, stored) in forms.items()}
    expect(lines(world, "key"), expected)
    expect(world.letters("headers ->> '$idem_key'"), expected | {"empty": None})


@scenario(edition="portable", any_runtime=True)
def test_a_message_without_a_usable_key_or_size_is_parked(world):
    large = {"large": "x" * 2 ** 20}
    runner = world.start({"a1": Raise(), "b1": Raise()}, find_key="key")
    for name, headers in [("a1", {}), ("a2", large), ("b1", large), ("b2", {}), ("c1", large)]:
        runner.handle(name, headers=headers | {"key": name[0]}, key="overridden").wait()
    runner.handle("unordered", key="a").wait()
    runner.handle("throws", headers={"key": "throw"}).wait()
    expect(lines(world, "key || ' ' || state"),
           {"a1": "a retrying", "a2": "a parked", "b1": "b parked", "b2": "b held"})
    expect(runner.tried(), ["a1", "b1", "c1", "unordered"])
    expect((world.letters()["throws"], world.letters("headers ->> 'key'")["throws"]),
           ("parked", "throw"))
    require(names_option(world.letters("error")["throws"], "find_key"), "an unclear error")


@scenario(any_edition=True, only=["asyncio", "dotnet"])
def test_nothing_overtakes_a_cancelled_call(world):
    gate, names = Gate(), ["a1", "a2", "a3"]
    runner = world.start({"a1": gate}, time_limit=600)
    first, second, third = submit(runner, names)
    gate.wait_for()
    runner.call("cancel", target=second.number).wait()
    expect(second.outcome(), "cancelled")
    gate.open()
    first.wait()
    if third.outcome() == "returned":  # The runner may have gone on with the cancelled one.
        expect(world.history(), names)
    finish(submit(runner, names[1:]))
    expect(world.history(), names)


@scenario(edition="portable")
def test_a_key_moves_to_another_replica_in_order(world):
    gate, names = Gate(), series("a", 5)
    world.retry_at_once()
    old, new = world.start({names[1]: gate}, grace=0, time_limit=600), world.start()
    lingering = submit(old, names)
    gate.wait_for()
    moved = submit(new, names[:3], redelivered=True) + submit(new, names[3:])
    wait_until(lambda: world.backends("wait_event_type = 'Lock'"))
    finish(submit(new, ["b1"]))
    expect(world.history("a"), names[:1])
    old.stop().wait()
    expect([call.outcome() for call in lingering], ["returned"] + ["stopped"] * 4)
    finish(moved)
    eventually(lambda: world.history("a"), names)


@scenario(any_edition=True)
def test_a_key_costs_no_round_trip(world):
    def round_trips(name, **fields):
        before = sum(link.round_trips for link in world.network.links)
        runner.handle(name, **fields).wait()
        return sum(link.round_trips for link in world.network.links) - before

    # Polls, new connections and expired caches only ever add some.  So does psycopg, until a
    # connection has run a statement often enough to prepare it, and there may be several.
    runner, plain, keyed = world.start(), [], []
    for number in range(50):
        plain.append(round_trips(f"a{number}"))
        keyed.append(round_trips(f"b{number}", key="b", properties={"type": "t"}))
    require(min(keyed) <= min(plain), f"{keyed} round trips with a key, and {plain} without")


@scenario(any_edition=True, any_runtime=True)
def test_a_line_drains_faster_than_the_runner_polls(world):
    names = series("a", 130)  # At one a second, they would outlast the suite's timeout.
    for name in names:
        world.sql(f"SELECT idem_receive('{name}', 'orders', '');"
                  f"SELECT idem_set_key('{name}', 'orders', 'a')")
    world.start()
    eventually(world.history, names)


@scenario(any_edition=True)
def test_deliveries_catch_up_with_stored_redeliveries(world):
    handlers = {"z1": Raise()}

    def stores_only_redeliveries(key):
        gate, names, stored = Gate(), series(key, 10), set()
        handlers.update(dict.fromkeys(names, lambda _: stored.update(lines(world))))
        handlers[names[0]] = gate
        redeliveries = submit(runner, names[:3], redelivered=True)
        fresh = submit(runner, names[3:])
        finish(redeliveries)
        gate.wait_for()
        runner.handle(f"other than {key}").wait()
        gate.open()
        finish(fresh)
        eventually(lambda: world.history(key), names)
        return stored.isdisjoint(names[3:])

    # Deliveries wait only for a few seconds without progress, which a busy machine can exceed.
    runner = world.start(handlers, slots=3, time_limit=600)
    require(any(map(stores_only_redeliveries, "abc")), "the backlog moved into the database")

    handlers["y1"] = Gate()
    finish(submit(runner, ["y1", "z1"], redelivered=True) + submit(runner, ["y2", "z2"]))
    eventually(lambda: lines(world),
               {"y1": "received", "y2": "held", "z1": "retrying", "z2": "held"})


def store_a_line(world, runner):
    """Returns the ids of a line of key a. Its first letter has failed, and is not due."""
    names = [f"a{number}" for number in range(8)]
    finish(submit(runner, names))
    expect(lines(world), {"a0": "retrying"} | dict.fromkeys(names[1:], "held"))
    return names


class Turnstile:
    """A handler that fails a0 once, and otherwise lets one try of key a pass for each step()."""

    def __init__(self, world):
        self._world, self._permits = world, threading.Semaphore(0)

    def __call__(self, attempt):
        if (attempt.id, attempt.try_number) == ("a0", 1):
            raise Raise()
        if attempt.message_key == "a":
            self._permits.acquire()

    def step(self):
        done = len(self._world.history("a"))
        self._permits.release()
        wait_until(lambda: len(self._world.history("a")) > done)

    def open(self):
        self._permits.release(1000)


def deliver_until_caught_up(world, runner, names, step):
    """Plays a broker with an endless backlog of keys a and b. step() processes a letter of a."""
    prefetch, calls = 10, {}

    def unacknowledged(key=""):
        return sum(name.startswith(key) and not call.ended.is_set() for name, call in calls.items())

    def has_kept_up(steps):
        """A runner lets one delivery join for every two steps, however busy the machine is."""
        joined = sum(name[0] == "a" for name in calls) - unacknowledged("a")
        return not unacknowledged("b") and joined >= (steps - 1) // 2

    for steps in range(80):
        step()
        if not lines(world):
            break
        for _ in range(prefetch - unacknowledged()):
            names.append(f"{'ab'[len(names) % 2]}{len(names)}")
            [calls[names[-1]]] = submit(runner, names[-1:])
        time.sleep(0.1)  # Handling is slower than storing.
        wait_until(partial(has_kept_up, steps))
    else:
        require(False, f"the line has grown to {len(lines(world))} letters")
    require(len(world.history("b")) > prefetch + 2, "the other key waited for the line's end")


@scenario(any_edition=True)
def test_a_busy_line_catches_up_while_other_keys_go_on(world):
    handler = Turnstile(world)
    runner = world.start(handler, time_limit=600)
    names = store_a_line(world, runner)
    world.operate("SELECT idem_replay('orders')")
    deliver_until_caught_up(world, runner, names, handler.step)
    handler.open()
    eventually(lambda: world.history("a"), [name for name in names if name[0] == "a"])


@scenario(adapters=True)
def test_a_line_catches_up_while_another_replica_drains_it(world):
    take = "SELECT message_id::text FROM idem_retry_take('orders', 1, '1 hour')"
    world.tighten()
    runner = world.start({"a0": Raise()})
    names = store_a_line(world, runner)
    replica = world.server.connect()
    # The replica takes each letter in the transaction that makes it due, so the runner gets none.
    with replica.transaction():
        replica.execute("SELECT idem_replay('orders')")
        taken = replica.execute(take).fetchall()

    def step():
        with replica.transaction():
            for name, in taken:
                replica.execute("SELECT idem_claim_retry(%s::text, 'orders')", [name])
                replica.execute("INSERT INTO effect VALUES (%s)", [name])
                replica.execute("SELECT idem_finish()")
            taken[:] = replica.execute(take).fetchall()

    deliver_until_caught_up(world, runner, names, step)
    eventually(lambda: world.history("a"), [name for name in names if name[0] == "a"])


@scenario(any_edition=True, any_runtime=True)
def test_no_delivery_waits_for_a_line_that_has_stopped(world):
    hanging = Gate()
    handlers = {"a0": Raise(), "a1": Raise("invalid"), "a3": hanging}
    runner = world.start(handlers, time_limit=600)
    store_a_line(world, runner)
    del handlers["a0"]
    world.operate("SELECT idem_replay('orders')")
    eventually(lambda: lines(world).get("a1"), "parked")
    finish(submit(runner, series("a, behind a parked letter ", 10)))

    world.operate("SELECT idem_settle('a1', 'orders', 'letter', 'dismiss')")
    hanging.wait_for()
    finish(submit(runner, series("a, behind a handler that hangs ", 10)))
    expect((world.history(), len(lines(world))), (["a0", "a2"], 25))


@scenario(any_edition=True)
def test_a_moving_line_delays_neither_a_webhook_nor_a_stop(world):
    handler = Turnstile(world)
    runner = world.start(handler, time_limit=600, grace=0)
    names = store_a_line(world, runner)
    world.operate("SELECT idem_replay('orders')")
    handler.step()
    ahead = series("a, ahead ", 10)
    submit(runner, ahead)
    webhook = runner.receive("a, webhook", key="a", in_order=True)
    while not webhook.ended.wait(1):
        handler.step()
    require(ahead[-1] in lines(world), "the webhook had to wait for the line's end")

    handler.step()
    behind = series("a, behind ", 10)
    calls = submit(runner, behind)
    runner.catch_up()
    runner.stop().wait()
    for name, call in zip(behind, calls, strict=True):
        if call.outcome() != "stopped":
            expect((call.outcome(), lines(world).get(name)), ("returned", "held"))
    world.age("1 hour")
    finish(submit(world.start(), behind))
    eventually(world.history, [*names, *ahead, "a, webhook", *behind])


@scenario(any_edition=True)
def test_one_slot_keeps_the_order_without_keys(world):
    gate, names = Gate(), series("m", 24)
    for name in names[:4]:  # An earlier process has left these.
        world.sql("SELECT idem_receive(%s, 'orders', 'body', %s)", name, '{"$idem_key": ""}')
    runner = world.start({names[12]: gate, "fails": Raise()}, slots=1, time_limit=600)
    finish(runner.submit(name, redelivered=name in names[6:9]) for name in names[4:12])
    expect(world.history(), names[:12])

    running = runner.submit(names[12])
    gate.wait_for()
    finish(runner.submit(name, redelivered=True) for name in [*names[13:18], "fails"])
    expect(world.sql("SELECT DISTINCT headers ->> '$idem_key' FROM idem_letter"), [("",)])
    fresh = [runner.submit(name) for name in names[18:]]
    expect_to_wait(fresh)
    gate.open()
    finish([running, *fresh])
    expect(world.history(), names)


@scenario(any_edition=True, any_runtime=True)
def test_one_slot_keeps_the_order_through_an_outage(world):
    publishing, names = Gate(), series("m", 8)
    runner = world.start({names[0]: lambda attempt: attempt.send()}, publish=publishing, slots=1,
                         publish_timeout=600)
    runner.submit(names[0])
    publishing.wait_for()
    finish(runner.submit(name, redelivered=True) for name in names[1:5])
    fresh = [runner.submit(name) for name in names[5:]]
    world.server.crash()
    publishing.open()
    wait_until(lambda: runner.logged("waiting for the database"))
    world.server.start()
    finish(fresh)
    expect(world.history(), names)


@scenario(any_edition=True)
def test_keys_stay_in_order_through_random_failures(world):
    chance = random.Random(1)
    names = [f"{chance.choice('abcde')}{number}" for number in chance.sample(range(1000), 80)]
    faults = ["CALL fail('23505')", "CALL fail('40001')", "CALL disconnect()",
              "INSERT INTO at_commit VALUES ('CALL disconnect()')"]
    planned = {name: chance.choices(faults, k=chance.randint(1, 2))
               for name in chance.sample(names, 12)}

    def handler(attempt):
        if planned.get(attempt.id):
            attempt.sql(planned[attempt.id].pop())

    world.retry_at_once()
    first, second = world.start(handler, slots=3), world.start(handler, slots=3)
    calls = submit(first, names[:40])
    calls[chance.randrange(10, 30)].wait()
    first.kill()
    # As with Kafka, all from the first unacknowledged message on are delivered again.
    offset = next((n for n, call in enumerate(calls) if call.outcome() != "returned"), 40)
    calls = submit(second, names[offset:40], redelivered=True) + submit(second, names[40:])
    calls[-chance.randrange(20, 40)].wait()
    world.server.crash()
    world.server.start()
    finish(calls)
    world.age("2 min")  # ends the leases of the tries that the crashes have cut off
    eventually(world.effects, sorted(names))
    for key in "abcde":
        expect(world.history(key), [name for name in names if name[0] == key])


@scenario(any_edition=True, any_runtime=True)
def test_a_copy_of_a_held_message_with_another_key_waits_for_the_line(world):
    handler = {"a1": Raise("invalid")}
    runner = world.start(handler)
    finish(submit(runner, ["a1", "a2"]))
    warnings = len(runner.warnings())
    copies = [runner.handle("a2"), runner.handle("a2", key="b")]
    wait_until(lambda: len(runner.warnings()) > warnings)
    expect_to_wait(copies)
    handler.clear()
    world.operate("SELECT idem_replay('orders')")
    finish(copies)
    expect(world.history(), ["a1", "a2"])
