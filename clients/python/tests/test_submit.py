"""The futures of submit(), and try_once() on each driver."""
import asyncio
import contextvars
import threading

import pytest

from drivers import resolved
from idem_inbox import Message, UsageError
from idem_inbox.psycopg import AsyncRunner, Runner
from servers import APP


def test_waiting_messages_hold_no_thread_and_keep_their_context(world):
    gate, number, seen = threading.Event(), contextvars.ContextVar("number"), []

    def handler(_tx, _message):
        gate.wait(60)
        seen.append(number.get())

    with Runner(APP, world.consumer, handler) as runner:
        before, futures = threading.active_count(), []
        for each in range(2000):
            number.set(each)
            futures.append(runner.submit(Message(each, key="k")))
        assert threading.active_count() < before + 10
        assert futures[3].cancel()
        gate.set()
        assert all("earlier message" in str(each.exception(60)) for each in futures[4:])
        assert seen == [0, 1, 2]
        assert isinstance(runner.submit(Message("a", key=1.5)).exception(), UsageError)


def test_a_task_that_is_cancelled_before_it_runs_frees_its_key(world):
    async def handler(tx, message):
        await tx.execute("INSERT INTO effect VALUES (%s)", [message.id])

    async def main():
        async with AsyncRunner(APP, world.consumer, handler) as runner:
            first, second = (runner.submit(Message(name, key="k")) for name in "ab")
            first.cancel()
            with pytest.raises(RuntimeError, match="earlier message"):
                await second
            await runner.submit(Message("a", key="k"))

    asyncio.run(main())
    assert world.effects() == ["a"]


def test_try_once_raises_the_handlers_own_error(rig, world):
    error = UnicodeError()

    async def handler(tx, message):
        await rig.sql(tx, f"INSERT INTO effect VALUES ('{message.id}')")
        await resolved(message.send("out", message.body))
        if message.id == "bad":
            raise error

    runner = rig.kind(rig.database, world.consumer, rig.callback(handler), fingerprint="json")
    with pytest.raises(UnicodeError) as raised:
        rig.run(runner.try_once(Message("bad", "{}")))
    [sent] = rig.run(runner.try_once(Message("a", "no JSON"))).sent
    assert (raised.value, sent.body, world.effects()) == (error, b"no JSON", ["a"])
