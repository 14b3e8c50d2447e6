"""A runner or relay with polling=False, beyond the contract suite."""
import asyncio
import contextlib
import math
import time
from unittest import mock

import pytest

from idem_inbox import Message, UsageError, rabbitmq
from idem_inbox.psycopg import AsyncRunner, Relay, Runner
from idem_inbox.runtime.threads import run_blocking
from relay import Relay as Network
from servers import APP

URL = "amqp://broker.invalid"  # never used


async def insert(tx, message):
    await tx.execute("INSERT INTO effect VALUES (%s)", [message.id])


def test_run_due_works_on_every_driver(rig, world):
    async def handler(tx, message):
        await rig.sql(tx, "INSERT INTO effect VALUES (%s)", message.id)

    runner = rig.start(world.consumer, handler, polling=False, fingerprint="none")
    for body in ("first", "second"):
        rig.run(runner.receive(Message("a", body)))
    assert world.effects() == []
    assert rig.run(runner.run_due(600)) is True
    assert (world.effects(), world.letters()) == (["a"], {})


def test_each_call_may_have_its_own_event_loop(world):
    """That is how a synchronous entry point, such as Lambda's, calls a coroutine."""
    runner = AsyncRunner(APP, world.consumer, insert, polling=False)
    for name in "ab":
        asyncio.run(runner.receive(Message(name)))
        assert asyncio.run(runner.run_due(600)) is True
    asyncio.run(runner.stop())
    assert world.effects() == ["a", "b"]


def test_what_a_slow_take_has_found_stays_due(world, monkeypatch):
    async def take_slowly(*arguments):
        taken = await take(*arguments)
        time.sleep(2.1)  # longer than the call's second for beginning, and the allowance for a take
        return taken

    tries = []
    with Runner(APP, world.consumer, lambda _tx, message: tries.append(message.id),
                polling=False) as runner:
        runner.receive(Message("a"))
        take = runner._lifecycle._letters.take
        with monkeypatch.context() as patch:
            patch.setattr(runner._lifecycle._letters, "take", take_slowly)
            assert (runner.run_due(60 + 3 + 1), tries) == (False, [])
        assert (runner.run_due(600), tries) == (True, ["a"])


@pytest.mark.parametrize("is_warm", [False, True])
def test_a_relay_does_not_wait_out_its_time_limit_for_a_silent_server(world, server, is_warm):
    with contextlib.closing(Network(server.host, server.port)) as network:
        relay = Relay(f"{APP} host=127.0.0.1 port={network.address['port']}", world.consumer,
                      publish=print, polling=False, time_limit=600, publish_timeout=0.1, grace=0)
        if is_warm:
            relay.start()
        else:  # it is connected, but has not started
            run_blocking(relay._lifecycle._transactions.statement("SELECT"))
        network.silence()
        with pytest.raises(TimeoutError, match="has not answered"):
            relay.run_due(4)
    relay.stop()


def test_mistakes_are_refused():
    runner, relay = Runner(APP, "c", print, polling=False), Relay(APP, "c", polling=False)
    for seconds in (None, "100", math.inf, math.nan):
        with pytest.raises(UsageError, match="finite number"):
            runner.run_due(seconds)
    with pytest.raises(UsageError, match="True or False"):
        Runner(APP, "c", print, polling="false")
    for refused in (lambda: rabbitmq.consume(URL, "q", runner),
                    lambda: rabbitmq.consume(URL, "q", print, polling=False),
                    lambda: rabbitmq.relay(URL, runner), lambda: rabbitmq.relay(URL, relay),
                    lambda: rabbitmq.relay(URL, "c", polling=False)):
        with pytest.raises(UsageError, match="polling=True"):
            refused()
    with pytest.raises(UsageError, match="a relay or a runner, not int"):
        rabbitmq.relay(URL, 1)


def test_the_calls_of_a_batch_cost_nothing_while_they_wait(world):
    async def main():
        async def handler(*_):
            await gate.wait()

        gate = asyncio.Event()
        async with AsyncRunner(APP, world.consumer, handler, polling=False, slots=2) as runner:
            calls = [runner.submit(Message(number)) for number in range(300)]
            await asyncio.sleep(0.2)
            loop = asyncio.get_running_loop()
            with mock.patch.object(loop, "call_soon", wraps=loop.call_soon) as steps:
                await asyncio.sleep(1.2)
            gate.set()
            await asyncio.gather(*calls)
        return steps.call_count

    assert asyncio.run(main()) < 100
