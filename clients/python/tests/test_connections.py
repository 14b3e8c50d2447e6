"""What a runner does with its connections on every driver, beyond the contract suite."""
import asyncio
import contextlib
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import django.db
import psycopg
import pytest
from psycopg_pool import AsyncConnectionPool

from callbacks import nothing, wait_until
from idem_inbox import Message
from idem_inbox.psycopg import AsyncRunner, Runner
from idem_inbox.runtime.threads import run_blocking
from relay import Relay
from runners import Atomic
from servers import EXTENSION

WAITS_FOR_LOCK = "SELECT pg_advisory_xact_lock_shared(2)"


@pytest.fixture
def relay(server):
    with contextlib.closing(Relay(server.host, server.port)) as made:
        yield made


@pytest.fixture
def threads():
    made = ThreadPoolExecutor(20)
    yield made
    made.shutdown(wait=False)


@pytest.fixture
def relayed(rig, relay, monkeypatch):
    """The rig behind the relay, with a pool that is larger than the runner needs."""
    monkeypatch.setattr("runners.POOL_SIZE", 5)
    monkeypatch.setattr("idem_inbox.database.transactions.DROP_SECONDS", 60)
    made = type(rig)(rig.edition, **relay.address)
    with made.closing:
        yield made


@pytest.fixture
def no_loops(monkeypatch):
    """Or the retry loop would be the first to meet a bad connection."""
    monkeypatch.setattr("idem_inbox.runtime.interface.Activities.spawn", lambda *_: None)


def start(rig, world, **options):
    async def handler(tx, message):
        await rig.sql(tx, "INSERT INTO effect VALUES (%s)", message.id)
        for statement in message.body.split("; ") if message.body else []:
            await rig.sql(tx, statement)

    return rig.start(world.consumer, handler, **options)


def receive(rig, message_id):
    rig.run(rig.runner.receive(Message(message_id)))


def waiting_for(world, event):
    return world.value(f"SELECT count(*) FROM pg_stat_activity WHERE wait_event = '{event}'"
                       " AND backend_type = 'client backend'")


@contextlib.contextmanager
def all_slots_hanging(rig, world, threads, then="SELECT", name="hangs"):
    body = f"{WAITS_FOR_LOCK}; {then}"
    world.execute("SELECT pg_advisory_lock(2)")
    try:
        handlings = [threads.submit(rig.handle, Message(f"{name} {n}", body))
                     for n in range(rig.runner.slots)]
        wait_until(lambda: waiting_for(world, "advisory") == rig.runner.slots)
        yield
    finally:
        world.execute("SELECT pg_advisory_unlock(2)")
    for each in handlings:
        each.result(60)


def start_with_spares(rig, world, threads, then="SELECT"):
    start(rig, world, slots=4)
    with all_slots_hanging(rig, world, threads, then):
        rig.run(rig.runner.start())  # on a fifth, so that no pool is still connecting


@contextlib.contextmanager
def time_limit(rig, seconds):
    """A short one is only for calls that must time out, or a slow machine would fail others."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(rig.runner._lifecycle._transactions, "_time_limit", seconds)
        yield


def test_read_only_connections_are_replaced(relayed, world, threads, no_loops, caplog):
    start_with_spares(relayed, world, threads, "SET default_transaction_read_only = on")
    for number in range(5):
        receive(relayed, number)
    relayed.handle(Message("after"))
    assert "after" in world.effects() and world.letters() == {}
    assert "dropped a database connection" in caplog.text


def test_silent_spares_cost_one_time_limit(relayed, relay, world, threads, no_loops):
    start_with_spares(relayed, world, threads)
    relay.silence()
    with time_limit(relayed, 0.3), pytest.raises(TimeoutError):
        receive(relayed, "first")
    with time_limit(relayed, 600), all_slots_hanging(relayed, world, threads, name="after"):
        receive(relayed, "second")
    assert len(world.effects()) == 8


@contextlib.contextmanager
def standby_away(world):
    def commits_wait():
        with psycopg.connect(autocommit=True) as other, ThreadPoolExecutor() as thread:
            commit = thread.submit(other.execute, "SELECT pg_logical_emit_message(true, '', '')")
            wait_until(lambda: commit.done() or waiting_for(world, "SyncRep"))
            waits = not commit.done()
            other.cancel()
            return waits

    world.execute("ALTER SYSTEM SET synchronous_standby_names = 'absent'")
    try:
        world.execute("SELECT pg_reload_conf()")
        wait_until(commits_wait)
        yield
    finally:
        world.execute("ALTER SYSTEM RESET synchronous_standby_names")
        world.execute("SELECT pg_reload_conf()")


@pytest.mark.parametrize("rig", ["psycopg-extension"], indirect=True)
def test_takes_pause_while_the_standby_is_away(rig, world, no_loops):
    """A take whose COMMIT is cancelled has still counted a try."""
    def count_taken():
        with time_limit(rig, 0.3), pytest.raises(TimeoutError):
            run_blocking(letters.take(1, 60, most_unreported=0))
        return 5 - world.value("SELECT count(*) FROM idem_letter JOIN idem_consumer"
                               " USING (consumer_id) WHERE name = $consumer AND due_at <= now()")

    letters = start(rig, world)._lifecycle._letters
    world.execute("SELECT idem_receive(n, $consumer, '') FROM generate_series(1, 5) n")
    with standby_away(world):
        wait_until(count_taken)
        assert [count_taken() for _ in range(3)] == [1] * 3
    assert len(run_blocking(letters.take(5, 1, most_unreported=0))) == 4


def test_a_wait_that_times_out_costs_an_async_pool_no_connection(no_loops):
    async def exhaust_and_recover(pool, runner):
        async with pool.connection(), pool.connection():
            for _ in range(2):
                with time_limit(SimpleNamespace(runner=runner), 0.3), pytest.raises(TimeoutError):
                    await runner.receive(Message("refused"))
        async with pool.connection(), pool.connection():
            assert pool.get_stats()["requests_waiting"] == 0

    async def main():
        async with (AsyncConnectionPool(f"dbname={EXTENSION}", min_size=2, open=False) as pool,
                    AsyncRunner(pool, "exhausted", nothing) as runner):
            await exhaust_and_recover(pool, runner)

    asyncio.run(main())


def test_a_runner_closes_its_own_connections_before_it_drops_them(world, recwarn):
    with Runner(f"dbname={EXTENSION}", world.consumer, lambda *_: None) as runner:
        runner.handle(Message("a"))
    runner = Runner(f"dbname={EXTENSION}", world.consumer, lambda *_: None)
    runner.try_once(Message("b"))
    assert [each for each in recwarn if "while still open" in str(each.message)] == []


def test_an_effect_on_django_gets_a_working_connection(relay, world):
    sent = []

    async def handler(_tx, message):
        message.send("email", message.id)

    def email(mail):
        with django.db.connections[rig.database].cursor() as cursor:
            cursor.execute("SELECT")
        sent.append(mail.body.decode())

    rig = Atomic(EXTENSION, **relay.address)
    with rig.closing:
        rig.start(world.consumer, handler, effects={"email": email})
        for name in "abcd":
            rig.handle(Message(name))
            relay.disconnect()
    assert sent == list("abcd")
