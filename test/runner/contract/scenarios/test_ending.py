"""Which handlers that end their transaction are parked at once, and which are retried."""
from harness import Raise, eventually, expect, finish, scenario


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


@scenario(adapters=True, since="1.11", inbox_since="1.6")
def test_a_handler_that_goes_on_after_its_transaction_is_parked(world):
    world.tighten()
    world.retry_at_once()
    handlers = {"commits": does("COMMIT"),
                "commits and sends": does("COMMIT", "send"),
                "returns": does("ROLLBACK"),
                "sends": does("ROLLBACK", "send"),
                "begins and sends": does("ROLLBACK", "BEGIN", "send")}
    runner = world.start(handlers)
    finish(map(runner.handle, handlers))
    expect(world.letters(), dict.fromkeys(handlers, "parked"))
    expect((len(runner.tries), world.effects(), world.unsent("destination")),
           (len(handlers), [], {}))


@scenario(adapters=True, any_edition=True)
def test_a_handler_that_rolls_back_and_fails_is_retried(world):
    def handler(attempt):
        if attempt.try_number == 1:
            does("send", "ROLLBACK", Raise())(attempt)

    world.retry_at_once()
    world.start(handler).handle("passing").wait()
    eventually(world.effects, ["passing"])


@scenario(since="1.11", inbox_since="1.6", any_edition=True, any_runtime=True)
def test_a_send_under_another_message_keeps_the_error_of_the_server(world):
    send = world.value("SELECT format('%%s.idem_send', relnamespace::regnamespace) FROM pg_class"
                       " WHERE relname = %s", "idem_outbox")
    runner = world.start(does(f"SELECT {send}('out', '', NULL, 'other', 'orders')"))
    runner.handle("astray").wait()
    expect(world.letters("error ~ 'holds no claim'"), {"astray": True})
