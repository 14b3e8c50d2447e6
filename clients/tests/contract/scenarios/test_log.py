"""The log has the words that the manual tells an operator to search for."""
import re
from pathlib import Path

import pytest
from harness import Gate, Mailer, Raise, eventually, expect, finish, scenario, wait_until

PAGE = Path(__file__).parents[4] / "docs/packages/log.md"
LANGUAGES = {"python": "Python", "asyncio": "Python", "node": "Node.js", "dotnet": ".NET"}


def expect_line(world, runner, row, name=""):
    """Waits for a line about the name, in the words that the row has for the runner's language."""
    cells = [line.split("|")[1] for line in PAGE.read_text().splitlines() if line.startswith("| `")]
    [cell] = [each for each in cells if f"`{row}`" in each]
    parts = [part for part, languages in re.findall(r"`(.*?)`(?: \((.*?)\))?", cell)
             if not languages or LANGUAGES[world.runner_name] in languages]
    expect_words(runner, parts, name)


def expect_words(runner, parts, name):
    wait_until(lambda: any(name in text.partition("\n")[0]
                           for part in parts for _, text in runner.logged(part)),
               f"a line about {name!r} says one of {parts}")


def levels(runner, part):
    return [level for level, _ in runner.logged(part)]


@scenario(any_edition=True, any_runtime=True)
def test_the_lines_about_a_failed_message(world):
    def lose_the_commit(attempt):
        world.link_of(attempt).loses_commit = True

    world.sql("SELECT idem_set_schedule('orders', '1 hour', '1 hour')")
    world.sql("SELECT idem_begin('interrupted', 'orders')")
    world.age("10 min")
    runner = world.start({"failing": Raise(), "invalid": Raise("invalid"), "ends": "ROLLBACK",
                          "unanswered": lose_the_commit})
    runner.handle("reused", b"first").wait()
    for name, row in {"failing": "will be retried", "invalid": "parked",
                      "reused": "with other content", "ends": "the handler ended the transaction",
                      "interrupted": "needs_reconciliation",
                      "unanswered": "processed despite an error"}.items():
        runner.handle(name).wait()
        expect_line(world, runner, row, name)
    runner.handle(None).wait()
    expect_words(runner, ["because it has no id; set the option"], "substitute:")
    world.sql("SELECT idem_receive('substitute:older', 'orders', 'body')")
    expect_line(world, runner, "was parked again", "substitute:older")


@scenario(any_edition=True, any_runtime=True)
def test_the_lines_about_an_outgoing_message(world):
    def handler(attempt):
        attempt.send(attempt.id.encode(), destination="out" if attempt.id == "astray" else "email")

    def be_overtaken(outgoing):
        world.sql("SELECT idem_abandon(%s, 'orders')", f"effect:{outgoing.idempotency_key}")

    mailer = Mailer({"refused": Raise("later"), "invalid": Raise("invalid"),
                     "overtaken": be_overtaken}, lease=600)
    runner = world.start(handler, mailer=mailer, publish_timeout=600)
    for name, row in {"refused": "was not published", "astray": "is no effect",
                      "invalid": "outgoing message that was parked"}.items():
        runner.handle(name).wait()
        expect_line(world, runner, row, name)
    if world.runner_name in ("node", "dotnet"):  # alerts search for the released words
        expect_words(runner, ["to the sweeper"], "refused")
    runner.handle("overtaken").wait()
    expect_line(world, runner, "so it may have happened twice", mailer.calls[-1].idempotency_key)
    expect(runner.logged("unknown"), [])


@scenario(any_edition=True)
def test_an_effect_that_times_out_is_logged_as_unknown(world):
    timeout, gate = Raise(text="timed out after DATA"), Gate()
    mailers = {"email": Mailer(timeout, lease=600), "slow": Mailer(gate, lease=600),
               "charge": Mailer(timeout, was_done={}, lease=600)}
    runner = world.start(lambda attempt: attempt.send(destination=attempt.id), mailers=mailers,
                         publish_timeout=1)
    finish(map(runner.handle, mailers))
    for name, row in {"email": "an operator must settle it",
                      "charge": "the provider will be asked"}.items():
        wait_until(lambda calls=mailers[name].calls: calls)
        expect_line(world, runner, row, f"effect:{mailers[name].calls[0].idempotency_key}")
    expect(levels(runner, "unknown outcome, so an operator"), ["error"])
    expect(levels(runner, "unknown outcome, so the provider"), ["warning"])
    expect_line(world, runner, "was not published", "timed out after DATA")
    expect_line(world, runner, "is still running", "unknown until it ends")


@scenario(any_edition=True, any_runtime=True)
def test_the_line_about_an_effect_that_will_be_repeated(world):
    mailer = Mailer(Raise(), idempotency_window=86400)
    runner = world.start(lambda attempt: attempt.send(destination="email"), mailer=mailer)
    runner.handle("a").wait()
    expect_line(world, runner, "repeated with the same idempotency key",
                f"effect:{mailer.calls[0].idempotency_key}")
    expect_line(world, runner, "was not published")


@scenario(any_edition=True, any_runtime=True)
def test_each_message_that_may_have_killed_a_process_is_named_before_its_try(world):
    def crash():
        world.sql("SELECT idem_retry_take('orders', 10, '1 ms')")
        world.age("5 min")

    world.retry_at_once()
    for name, crashes in {"killer": 1, "neighbor": 3}.items():
        world.sql("SELECT idem_receive(%s, 'orders', '')", name)
        for _ in range(crashes):
            crash()
    gates = {"killer": Gate(), "neighbor": Gate()}
    runner = world.start(gates, time_limit=600)
    gates["killer"].wait_for()
    expect_line(world, runner, "it may have killed a process", "killer")
    expect_line(world, runner, "may be parked", "killer")
    expect(world.value("SELECT count(*) FROM idem_letter WHERE due_at IS NULL"), 1)

    gates["killer"].open()
    gates["neighbor"].wait_for()
    expect_line(world, runner, "it may have killed a process", "neighbor")
    expect(levels(runner, "parked"), ["error"])


def send_keyed(attempt):
    attempt.send(destination=attempt.body.decode(),
                 properties={"ordering_key": attempt.id, "is_effect": attempt.id == "marked"})


@scenario(any_edition=True, any_runtime=True)
def test_a_keyed_send_that_nothing_takes_gets_one_warning(world):
    mailer, row = Mailer(lease=600), "waits for a relay and holds back its key"
    runner = world.start(send_keyed, mailer=mailer)
    runner.try_once("tested", b"event").wait()
    for name, target in {"a": b"email", "marked": b"sms", "b": b"emial", "c": b"emial"}.items():
        runner.handle(name, target).wait()
    expect_words(runner, [f"{row}; run a relay, or correct the destination"], "'emial'")
    expect(levels(runner, row), ["warning"])
    wait_until(lambda: mailer.calls)

    relay = world.start(relay=True, publish=True)
    wait_until(lambda: [each.destination for each in relay.published].count("emial") == 2)


@scenario(any_edition=True, any_runtime=True)
def test_registering_the_mistyped_name_too_performs_the_stored_effects(world):
    def handler(attempt):
        attempt.send(attempt.id.encode(), destination=attempt.body.decode(),
                     properties={} if attempt.id == "unkeyed" else {"ordering_key": "reader"})

    mailer = Mailer(lease=600)
    runner = world.start(handler, mailer=mailer)
    for name, target in {"unkeyed": b"emial", "keyed": b"emial", "behind": b"email"}.items():
        runner.handle(name, target).wait()
    expect_line(world, runner, "is no effect", "unkeyed")
    runner.stop().wait()
    expect(mailer.calls, [])

    world.age("2 hours")
    world.start(handler, mailers={"email": mailer, "emial": mailer})
    eventually(lambda: world.unsent("destination"), {})
    expect(mailer.called(), ["behind", "keyed", "unkeyed"])


@scenario(any_edition=True, any_runtime=True)
@pytest.mark.parametrize("has_both", [False, True])
def test_a_keyed_send_is_no_mistake_with_a_publisher_or_without_effects(world, has_both):
    runner = world.start(send_keyed, publish=has_both, mailer=Mailer() if has_both else None)
    runner.handle("a", b"event").wait()
    runner.stop().wait()
    expect(runner.warnings(), [])


@scenario(any_edition=True, any_runtime=True, since="3.1")
def test_the_remedy_comes_before_the_functions_that_a_role_lacks(world):
    world.sql('REVOKE ALL ON ALL FUNCTIONS IN SCHEMA "In box" FROM app')
    runner = world.create(publish=True)
    runner.start()
    wait_until(lambda: runner.logged("idem_claim()"))
    _, line = runner.logged("idem_claim()")[0]
    expect("idem_grant(" in line.partition("idem_claim()")[0], True)


@scenario(any_edition=True, any_runtime=True, since="3.1")
def test_a_failure_of_find_id_is_not_logged_as_a_missing_id(world):
    runner = world.start(find_id="id")
    runner.handle("own", headers={"id": "throw"}).wait()
    expect_words(runner, ["parked"], "substitute:")
    world.operate("SELECT idem_replay('orders')")
    wait_until(lambda: list(world.letters("state = 'parked' AND failures > 1").values()) == [True])
    runner.stop().wait()
    expect(runner.logged("has no id"), [])
