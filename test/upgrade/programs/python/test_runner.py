"""What both runners call, store, raise and log."""
import asyncio
import contextvars
import logging
from contextlib import contextmanager

import pytest
from idem_inbox import InvalidMessage, Message, Result, RunnerStopped, UsageError
from idem_inbox.psycopg import AsyncRunner, Runner
from support import ignore, until

request = contextvars.ContextVar("request", default=None)


def test_callbacks_run_in_order_and_in_copies_of_the_callers_context(world):
    steps = []

    @contextmanager
    def observe(call):
        token = request.set("observed")
        yield
        steps.append((call.operation, request.get(), call.results, call.results[0].value))
        request.reset(token)

    def handler(tx, message):
        steps.append(("handler", request.get()))
        request.set("changed")
        runner.send(tx, message, "out", "text", {"a": b"\xff"})
        world.work(tx, message)
        return 7

    def publish(outgoing):
        steps.append(("publish", request.get(), world.done(), {**vars(outgoing), "id": None}))

    with Runner("", world.name, handler, observe=observe, publish=publish) as runner:
        assert runner.handle(Message("a")) is None
    sent = {"id": None, "destination": "out", "body": b"text", "headers": {"a": b"\xff"}}
    assert steps == [("handler", "observed"), ("publish", "observed", ["a"], sent),
                     ("process", "observed", [Result("ack", "claimed")], 7)]


def test_failures_keep_their_results_and_log_levels(world, caplog):
    errors = {"retried": KeyError("k"), "parked": InvalidMessage("no")}

    def handler(_tx, message):
        if error := errors.get(message.id):
            raise error

    with Runner("", world.name, handler, observe=world.observe) as runner:
        for name, body in ("a", "1"), ("a", "1"), ("a", "2"), ("retried", ""), ("parked", ""):
            runner.handle(Message(name, body))
    assert [call.results[0] for call in world.calls] == [
        Result("ack", "claimed"), Result("ack", "duplicate"), Result("dead", "mismatch"),
        *(Result("dead", None, error) for error in errors.values())]
    assert [(each.name, each.levelno, each.exc_info and each.exc_info[1])
            for each in caplog.records] == [
        ("idem_inbox", logging.ERROR, None), ("idem_inbox", logging.WARNING, errors["retried"]),
        ("idem_inbox", logging.ERROR, errors["parked"])]
    assert world.letters("error")["parked"] == "InvalidMessage: no"


def test_a_message_without_an_id_keeps_its_payload_and_stays_parked(world):
    with Runner("", world.name, world.work, observe=world.observe) as runner:
        runner.receive(Message(None, "text"))
        world.sql("SELECT idem_replay('$name')")
        until(lambda: len(world.calls) == 2)
    assert world.sql("SELECT left(message_id, 11), state, payload FROM idem_dead_letters"
                     " WHERE consumer = '$name'") == [("substitute:", "parked", "text")]
    assert [type(error) for error in world.errors().values()] == [InvalidMessage] * 2


def test_the_handler_in_a_single_slot_may_store_messages(world):
    def handler(tx, message):
        assert message.headers == {}
        world.work(tx, message)
        if message.id == "a":
            runner.receive(Message("b"))
            runner.handle(Message("c", redelivered=True))

    with Runner("", world.name, handler, slots=1) as runner:
        runner.handle(Message("a"))
        until(lambda: world.done() == ["a", "b", "c"])


def test_calls_before_the_start_and_after_the_stop(world):
    runner = Runner(f"application_name={world.name}", world.name, ignore, publish_timeout=None)
    with pytest.raises(UsageError):
        runner.handle(Message("a"))
    assert world.sessions() == 0
    with runner:
        runner.start()
        assert world.sessions() > 0
    runner.stop()
    until(lambda: world.sessions() == 0)
    for call, *arguments in [runner.start], [runner.receive, Message("a")]:
        with pytest.raises(RunnerStopped):
            call(*arguments)


def test_two_instances_of_a_handlers_class_log_no_error(world, caplog):
    class Service:
        def handle(self, _tx, _message):
            pass

    with Runner("", world.name, Service().handle), Runner("", world.name, Service().handle):
        assert caplog.records == []


@pytest.mark.parametrize("cancelled", ["running", "waiting"])
def test_a_cancelled_call_leaves_the_others_alone(world, cancelled):
    names = ["running", "waiting", "last"]
    entered, gate = asyncio.Event(), asyncio.Event()

    async def handler(tx, message):
        assert request.get() == "main"
        await tx.execute(world.insert, [message.id])
        entered.set()
        await gate.wait()

    runner = AsyncRunner("", world.name, handler, slots=1)  # before there is an event loop

    async def main():
        request.set("main")
        async with runner:
            calls = {name: asyncio.create_task(runner.handle(Message(name))) for name in names}
            await entered.wait()
            calls[cancelled].cancel()
            with pytest.raises(asyncio.CancelledError):
                await calls.pop(cancelled)
            gate.set()
            await asyncio.gather(*calls.values())

    asyncio.run(main())
    assert (set(world.done()), world.letters()) == (set(names) - {cancelled}, {})
