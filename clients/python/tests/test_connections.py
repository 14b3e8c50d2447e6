"""What Python's runners do with their connections, beyond the contract suite."""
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
from idem_inbox.psycopg import AsyncRunner
from idem_inbox.runtime.threads import run_blocking
from runners import Atomic
from servers import EXTENSION


@pytest.fixture
def no_loops(monkeypatch):
    """Or the retry loop would be the first to meet a bad connection."""
    monkeypatch.setattr("idem_inbox.runtime.interface.Activities.spawn", lambda *_: None)


def waiting_for(world, event):
    return world.value(f"SELECT count(*) FROM pg_stat_activity WHERE wait_event = '{event}'"
                       " AND backend_type = 'client backend'")


@contextlib.contextmanager
def time_limit(rig, seconds):
    """A short one is only for calls that must time out, or a slow machine would fail others."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(rig.runner._lifecycle._transactions, "_time_limit", seconds)
        yield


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
    async def handler(*_):
        pass

    def count_taken():
        with time_limit(rig, 0.3), pytest.raises(TimeoutError):
            run_blocking(letters.take(1, most_unreported=0))
        return 5 - world.value("SELECT count(*) FROM idem_letter JOIN idem_consumer"
                               " USING (consumer_id) WHERE name = $consumer AND due_at <= now()")

    letters = rig.start(world.consumer, handler)._lifecycle._letters
    world.execute("SELECT idem_receive(n, $consumer, '') FROM generate_series(1, 5) n")
    with standby_away(world):
        wait_until(count_taken)
        assert [count_taken() for _ in range(3)] == [1] * 3
    assert len(run_blocking(letters.take(5, most_unreported=0))) == 4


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


def test_an_effect_on_django_gets_a_working_connection(world):
    sent = []

    async def handler(_tx, message):
        message.send("email", message.id)

    def email(mail):
        with django.db.connections[rig.database].cursor() as cursor:
            cursor.execute("SELECT")
        sent.append(mail.body.decode())

    class Named(Atomic):
        options = {"application_name": world.consumer}

    rig = Named(EXTENSION)
    with rig.closing:
        rig.start(world.consumer, handler, effects={"email": email})
        for name in "abcd":
            rig.handle(Message(name))
            world.execute("SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity"
                          f" WHERE application_name = '{world.consumer}'")
    assert sent == list("abcd")
