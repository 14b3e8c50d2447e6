"""An own loop neither publishes an effect's message, nor lets a handler skip a side effect."""
import json

from harness import Mailer, StepFailed, eventually, expect, names_option, require, scenario
from harness.callbacks import Callback
from harness.world import World

RUNNERS = ["python", "asyncio", "node", "dotnet"]
NOT_DONE = "has neither performed its side effect nor found it done"


def put_inbox_on_path(world: World) -> None:
    """Unlike a runner, an own loop does not look in other schemas."""
    world.sql('ALTER ROLE app SET search_path = public, "In box"')


@scenario(only=RUNNERS, quick=True)
def test_a_sweep_leaves_an_effect_to_a_runner(world: World) -> None:
    mark = json.dumps({"$idem_send": {"idempotency_key": "its key"}})
    world.sql(f"""SELECT idem_claim('a', 'orders'); SELECT idem_send('out', 'before');
                  SELECT idem_send('email', 'receipt', '{mark}'); SELECT idem_send('out', 'behind');
                  SELECT idem_finish()""")
    loop = world.create(publish=True, schema="In box")
    expect([loop.call("sweep").wait() for _ in range(2)], [1, 0])
    expect([outgoing.text for outgoing in loop.published], ["before"])
    expect(world.unsent("error"), {"receipt": None, "behind": None})

    world.age("2 hours")
    mailer = Mailer()
    runner = world.start(mailer=mailer, publish=True)
    eventually(lambda: world.unsent("error"), {})
    expect([mail.idempotency_key for mail in mailer.calls], ["its key"])
    expect([outgoing.text for outgoing in runner.published], ["behind"])


@scenario(only=RUNNERS, quick=True, any_edition=True)
def test_a_handler_fails_until_its_act_is_done(world: World) -> None:
    def handler(attempt: Callback) -> None:
        attempt.act("orders", "email", fails=attempt.try_number == 1)

    put_inbox_on_path(world)
    runner = world.start(handler, time_limit=600)
    runner.handle("a").wait()
    expect(world.letters(), {"a": "retrying"})

    # The retry finds the first attempt unfinished. Only its error shows that it has ended.
    first_error = world.letters("error")["a"]
    world.operate("SELECT idem_replay('orders')")
    eventually(lambda: (len(runner.tries), world.letters("failures")["a"]), (2, 2))
    eventually(lambda: world.letters("error")["a"] != first_error, True)
    expect((NOT_DONE in world.letters("error")["a"], world.effects()), (True, []))

    world.sql("SELECT idem_complete('email', 'orders', attempt => 1)")
    world.age("2 hours")
    eventually(world.effects, ["a"])


@scenario(only=RUNNERS, any_edition=True)
def test_act_in_a_handler_is_refused_only_for_the_handlers_own_id(world: World) -> None:
    errors = []

    def handler(attempt: Callback) -> None:
        try:
            attempt.act("orders", attempt.id)
        except StepFailed as failure:
            errors.append(failure.error)
        attempt.act("orders", "email")

    put_inbox_on_path(world)
    runner = world.start(handler, time_limit=600)
    for name in ("performs", "finds it done"):
        runner.handle(name).wait()
    require([names_option(error, "effects") for error in errors] == [True, True], f"{errors}")
    expect((world.effects(), runner.warnings()), (["finds it done", "performs"], []))


@scenario(only=RUNNERS, quick=True, any_edition=True)
def test_a_second_act_under_the_same_names_fails_every_try(world: World) -> None:
    def handler(attempt: Callback) -> None:
        attempt.act("orders", "email")
        attempt.act("orders" if attempt.try_number < 3 else "texts", "email")

    put_inbox_on_path(world)
    world.sql("SELECT idem_register('texts', owner => 'app')")
    runner = world.start(handler, time_limit=600)
    runner.handle("a").wait()
    require("another consumer" in world.letters("error")["a"], "the error names no remedy")

    # In the second try, both calls are duplicates. The third follows the error's advice.
    world.retry_at_once()
    world.operate("SELECT idem_replay('orders')")
    eventually(world.effects, ["a"])
    expect(runner.tried(), ["a"] * 3)
    expect(world.column("SELECT consumer FROM idem_inbox WHERE message_id::text = 'email'"),
           ["orders", "texts"])


@scenario(only=RUNNERS, any_edition=True)
def test_a_repeated_act_outside_a_handler_is_a_duplicate(world: World) -> None:
    loop = world.create(schema="In box")
    expect([loop.call("act", consumer="orders", id="email").wait() for _ in range(3)],
           ["claimed", "duplicate", "duplicate"])
