"""Which handlers that end their transaction are parked at once, and which are retried."""
from contextlib import suppress

from harness import Raise, StepFailed, eventually, expect, finish, scenario
from harness.reach import SEEING_THE_END


def does(*steps):
    def handler(attempt):
        for step in steps:
            if isinstance(step, Raise):
                raise step
            if step == "send":
                attempt.send(b"sent")
            else:
                attempt.sql(step)
    return handler


@scenario(adapters=True)
def test_a_handler_that_goes_on_after_its_transaction_is_parked(world):
    world.tighten()
    world.retry_at_once()
    handlers = {"commits": does("COMMIT"),
                "commits and sends": does("COMMIT", "send"),
                "returns": does("ROLLBACK"),
                "sends": does("ROLLBACK", "send"),
                "chains and sends": does("ROLLBACK AND CHAIN", "send"),
                "begins and sends": does("ROLLBACK", "BEGIN", "send")}
    runner = world.start(handlers)
    finish(map(runner.handle, handlers))
    expect(world.letters(), dict.fromkeys(handlers, "parked"))
    expect((len(runner.tries), world.effects(), world.unsent("destination")),
           (len(handlers), [], {}))


@scenario(quick=True, only=SEEING_THE_END, any_edition=True, since="3.1")
def test_a_connection_refuses_statements_after_its_transaction(world):
    write = "INSERT INTO effect VALUES ('after the end')"

    def hides(attempt):
        for statement in ("ROLLBACK", write, write):
            with suppress(StepFailed):
                attempt.sql(statement)
        raise Raise()

    world.retry_at_once()
    handlers = {"fails": does("ROLLBACK", write, Raise()), "hides": hides}
    runner = world.start(handlers, slots=1)
    finish(map(runner.handle, handlers))
    content = {"body": "", "headers": {}, "redelivered": False}
    looped = {f"{name} in a loop": handler for name, handler in handlers.items()}
    handlers |= looped
    expect([runner.call("process", id=name, **content).wait() for name in looped], ["dead"] * 2)
    runner.handle("healthy").wait()
    expect((world.effects(), len(runner.tries)), (["healthy"], len(handlers) + 1))
    expect(world.letters("state = 'parked' AND error ~ 'ended the'"), dict.fromkeys(handlers, True))


@scenario(adapters=True, any_edition=True)
def test_a_handler_may_go_on_from_a_savepoint_after_an_error(world):
    def handler(attempt):
        attempt.sql("SAVEPOINT work")
        with suppress(StepFailed):
            attempt.sql("SELECT 1 / 0")
        does("ROLLBACK TO work", "INSERT INTO effect VALUES ('b')")(attempt)

    world.start(handler).handle("a").wait()
    expect((world.effects(), world.letters()), (["a", "b"], {}))


@scenario(adapters=True, any_edition=True)
def test_a_handler_that_rolls_back_and_fails_is_retried(world):
    def handler(attempt):
        if attempt.try_number == 1:
            does("send", "ROLLBACK", Raise())(attempt)

    world.retry_at_once()
    world.start(handler).handle("passing").wait()
    eventually(world.effects, ["passing"])


@scenario(any_edition=True, any_runtime=True)
def test_a_send_under_another_message_keeps_the_error_of_the_server(world):
    send = world.value("SELECT format('%%s.idem_send', relnamespace::regnamespace) FROM pg_class"
                       " WHERE relname = %s", "idem_outbox")
    runner = world.start(does(f"SELECT {send}('out', '', NULL, 'other', 'orders')"))
    runner.handle("astray").wait()
    expect(world.letters("error ~ 'holds no claim'"), {"astray": True})


@scenario(any_edition=True)
def test_a_handlers_own_2d000_is_not_taken_for_the_guards(world):
    def handler(attempt):
        if attempt.try_number == 1:
            does("ROLLBACK; CALL public.fail('2D000')")(attempt)

    world.start(handler).handle("a").wait()
    expect(world.letters(), {"a": "retrying"})
    expect(world.letters("error ~ 'planned failure'"), {"a": True})
    world.age("2 hours")
    eventually(world.effects, ["a"])


@scenario(any_runtime=True)
def test_a_parked_message_keeps_the_handlers_error(world):
    def wraps(attempt):
        try:
            does("ROLLBACK AND CHAIN", "send")(attempt)
        except StepFailed:
            raise Raise("last", within="cause") from None

    world.tighten()
    handlers = {"commits": does("COMMIT"), "sends": does("ROLLBACK AND CHAIN", "send"),
                "wraps": wraps}
    finish(map(world.start(handlers).handle, handlers))
    expect(world.letters(), dict.fromkeys(handlers, "parked"))
    parts = ["ended the", "did not complete", "holds no claim", "outer"]
    expect({name: [part for part in parts if part in error]
            for name, error in world.letters("error").items()},
           {"commits": ["ended the", "did not complete"], "sends": ["ended the", "holds no claim"],
            "wraps": ["ended the", "holds no claim", "outer"]})


@scenario(any_edition=True)
def test_a_savepoint_is_the_remedy_for_a_rollback(world):
    write = "INSERT INTO effect (message_id) VALUES ('undone')"
    world.tighten()
    handlers = {"a": does(write, "ROLLBACK", "send")}
    runner = world.start(handlers, publish=True)
    runner.handle("a").wait()
    expect(world.letters(), {"a": "parked"})

    handlers["a"] = does("SAVEPOINT work", write, "ROLLBACK TO SAVEPOINT work", "send")
    expect(world.operate("SELECT idem_replay('orders')"), 1)
    eventually(lambda: (world.letters(), world.unsent("id")), ({}, {}))
    runner.handle("a").wait()
    expect((world.effects(), len(runner.published)), (["a"], 1))
