"""run_due() returns true exactly when nothing more can be taken."""
import random
import time
from collections.abc import Iterable
from dataclasses import dataclass

import pytest
from harness import Gate, Mailer, Raise, expect, scenario
from harness.callbacks import Callback
from harness.unpolled import AMPLE, LONG_LIMIT, create, receive, run_until_late
from harness.world import World

FAILURES = {"fails": Raise("later"), "parks": Raise("invalid")}


def enqueue(world: World, destination: str, text: str, key: str | None = None) -> None:
    world.sql("SELECT idem_enqueue_text('orders', %s, %s, ordering_key => %s)",
              destination, text, key)


def store(world: World, name: str, key: str | None) -> None:
    receive(world, name)
    if key:
        world.sql("SELECT idem_set_key(%s::text, 'orders', %s)", name, key)


@scenario(edition="portable", any_runtime=True)
def test_run_due_looks_past_a_backlog_that_one_take_cannot_hold(world: World) -> None:
    # A take runs out of time at once, instead of after holding many thousands of messages.
    world.sql("""ALTER FUNCTION _idem_begin_take RENAME TO _idem_begin_long_take;
                 CREATE FUNCTION _idem_begin_take(int, interval, interval, bigint, interval)
                 RETURNS timestamptz RETURN _idem_begin_long_take($1, $2, $3, $4, '0')""")
    enqueue(world, "out", "leased", "k")
    world.sql("SELECT idem_unsent_lease('orders', lease => '1 day')")
    world.sql("SELECT count(idem_enqueue_text('orders', 'out', 'behind', ordering_key => 'k'))"
              " FROM generate_series(1, 1100)")
    enqueue(world, "out", "unrelated")
    relay = create(world, relay=True, publish=True)
    expect((relay.run_due(AMPLE).wait(), [each.text for each in relay.published]),
           (True, ["unrelated"]))


@scenario(adapters=True)
def test_run_due_finds_a_line_that_one_take_does_not_wake(world: World) -> None:
    store(world, "first", "k")
    store(world, "second", "k")
    world.sql("SELECT FROM generate_series(1, 600) n WHERE idem_receive(n::text, 'orders', '')"
              " AND idem_set_key(n::text, 'orders', n::text)")
    world.sql("SELECT FROM idem_retry_take('orders', 1000, '1 day')")
    world.sql("SELECT idem_settle('first', 'orders', 'letter', 'dismiss')")
    # Each leaves a newer note of its line, which a take reads first.
    world.sql("SELECT idem_claim_retry(n::text, 'orders') FROM generate_series(1, 600) n;"
              " SELECT idem_finish()")
    expect((create(world, publish=True).run_due(AMPLE).wait(), world.effects()), (True, ["second"]))


@scenario(any_edition=True)
def test_run_due_waits_for_a_rate_only_while_a_message_needs_it(world: World) -> None:
    mailer = Mailer(per_second=1 / AMPLE, lease=LONG_LIMIT)
    relay = create(world, relay=True, publish=True, mailer=mailer)
    enqueue(world, "email", "first")
    expect((relay.run_due(AMPLE).wait(), mailer.called()), (True, ["first"]))
    enqueue(world, "out", "event")
    expect((relay.run_due(AMPLE).wait(), world.backlog("unsent")), (True, 0))
    enqueue(world, "email", "second")
    expect((relay.run_due(LONG_LIMIT + 5).wait(), mailer.called()), (False, ["first"]))


@scenario(any_edition=True)
def test_run_due_returns_true_if_its_time_runs_out_with_nothing_left(world: World) -> None:
    gate = Gate()
    receive(world, "last")
    call = run_until_late(create(world, gate), LONG_LIMIT, gate)
    gate.open()
    expect((call.wait(), world.effects()), (True, ["last"]))


@scenario(any_edition=True)
def test_run_due_returns_false_for_what_has_become_due_too_late(world: World) -> None:
    gate = Gate()
    enqueue(world, "email", "slow")
    runner = create(world, mailer=Mailer(gate, lease=LONG_LIMIT))
    call = run_until_late(runner, 2 * LONG_LIMIT, gate)
    time.sleep(1)  # for the last take
    receive(world, "late")
    gate.open()
    expect((call.wait(), world.effects()), (False, []))


@scenario(any_edition=True, any_runtime=True)
def test_run_due_does_not_wait_for_locked_messages(world: World) -> None:
    receive(world, "locked")
    for text in ("locked", "behind"):
        enqueue(world, "out", text, "k")
    runner = create(world, publish=True)
    runner.start().wait()
    with world.server.connect() as session, session.transaction():
        session.execute("SELECT FROM idem_letter FOR UPDATE")
        session.execute("SELECT FROM idem_outbox WHERE body = 'locked' FOR UPDATE")
        expect((runner.run_due(AMPLE).wait(), runner.tries, runner.published), (True, [], []))


# The other packages refuse such a relay.
@scenario(any_edition=True, only=["python", "asyncio"])
def test_run_due_warns_of_a_relay_that_can_deliver_nothing(world: World) -> None:
    enqueue(world, "out", "event")
    relay = create(world, relay=True)
    expect([relay.run_due(AMPLE).wait() for _ in range(2)], [True, True])
    expect([level for level, _ in relay.logged("can deliver nothing")], ["warning"])


@dataclass(frozen=True)
class Planned:
    """fate: "works", "leased" by another process, or one of FAILURES."""

    name: str
    key: str | None
    fate: str
    destination: str


def plan(dice: random.Random, name: str, key: str | None, fate: str | None = None) -> Planned:
    return Planned(name, key, fate or dice.choices(["works", *FAILURES], [12, 1, 1])[0],
                   dice.choice(["out", "out", "email", "sms"]))


def reachable(backlog: Iterable[Planned]) -> list[Planned]:
    """Those that get a try, because all earlier ones of their keys work."""
    blocked, tried = set(), []
    for each in backlog:
        if each.key not in blocked and each.fate != "leased":
            tried.append(each)
        if each.key and each.fate != "works":
            blocked.add(each.key)
    return tried


def names(backlog: Iterable[Planned], *fates: str) -> list[str]:
    return sorted(each.name for each in backlog if not fates or each.fate in fates)


@pytest.mark.parametrize("seed", range(3))
@scenario(any_edition=True, any_runtime=True)
def test_run_due_takes_all_that_it_can_of_a_random_backlog(world: World, seed: int) -> None:
    dice, letters, outgoing = random.Random(seed), [], []

    def add(count: int, fate: str | None = None) -> None:
        for _ in range(count):
            letter, message = (plan(dice, f"{kind} {len(letters)}",
                                    dice.choice([None, f"{kind} {dice.randrange(6)}"]), fate)
                               for kind in ("in", "out"))
            letters.append(letter)
            outgoing.append(message)
            store(world, letter.name, letter.key)
            enqueue(world, message.destination, message.name, message.key)

    add(2, "leased")
    world.sql("SELECT FROM idem_retry_take('orders', 10, '1 day')")
    world.sql("SELECT FROM idem_unsent_lease('orders', lease => '1 day')")
    add(40)
    replies = {each.name: plan(dice, f"reply to {each.name}", each.key) for each in letters}
    planned = {each.name: each for each in [*letters, *outgoing, *replies.values()]}
    delivered = []

    def meet_fate(name: str) -> None:
        if failure := FAILURES.get(planned[name].fate):
            raise failure

    def handler(attempt: Callback) -> None:
        meet_fate(attempt.id)
        reply = replies[attempt.id]
        attempt.send(reply.name.encode(), destination=reply.destination,
                     properties={"ordering_key": reply.key} if reply.key else {})

    def deliver(message: Callback) -> None:
        delivered.append(message.text)
        meet_fate(message.text)

    runner = create(world, handler, publish=deliver, slots=dice.choice([1, 2, 5]), mailers={
        "email": Mailer(deliver, lease=LONG_LIMIT, per_second=dice.choice([5, 20])),
        "sms": Mailer(deliver, lease=LONG_LIMIT, concurrency=dice.choice([1, 3]))})
    expect(runner.run_due(AMPLE).wait(), True)

    processed = [each for each in reachable(letters) if each.fate == "works"]
    outgoing += [replies[each.name] for each in processed]
    expect((sorted(runner.tried()), world.effects()), (names(reachable(letters)), names(processed)))
    expect(world.column("SELECT message_id::text FROM idem_letter WHERE settled_at IS NULL"),
           sorted({*names(letters)} - {*names(processed)}))
    expect(sorted(delivered), names(reachable(outgoing)))
    expect(sorted(world.unsent("id")),
           sorted({*names(outgoing)} - {*names(reachable(outgoing), "works")}))
