"""Effects with an idempotency window, which are repeated while the provider knows their key."""
import re

from harness import (
    Gate, Provider, Raise, eventually, expect, finish, names_option, require, scenario, wait_until,
)
from manual import TOP

MINUTE, HOUR = 60, 3600


def mail_id(attempt):
    """The email "a.1" has the ordering key "a"."""
    key, _, _ = attempt.id.rpartition(".")
    attempt.send(attempt.id.encode(), destination="email",
                 properties={"ordering_key": key} if key else {})


def start(world, provider, **options):
    return world.start(mail_id, mailer=provider, publish_timeout=600, **options)


def failures(world):
    """How many tries of each email have failed. Those that are being tried are missing."""
    counts = world.unsent("CASE WHEN taken IS NULL THEN failures END")
    return {name: count for name, count in counts.items() if count}


def fail_once(world, provider, **options):
    """Returns a runner whose first call for each planned email has failed."""
    runner = start(world, provider, **options)
    finish(map(runner.handle, provider.plans))
    eventually(lambda: failures(world), dict.fromkeys(provider.plans, 1))
    return runner


def pass_time(world, provider, seconds):
    provider.pass_time(seconds)
    world.age(f"{seconds} seconds")


def try_again(world, provider, seconds):
    """Lets that time pass, and waits until each email that is not parked has had one more try."""
    before, parked = failures(world), world.unsent("parked")
    pass_time(world, provider, seconds)
    wait_until(lambda: all(failures(world).get(name, 0) > before[name]
                           for name in world.unsent("id") if not parked[name]))


def retry_for_days(world):
    world.sql("SELECT idem_set_schedule('orders', '5 min', '5 min', '5 days')")


def attempts(world, column):
    """Returns a column of the attempts in idem_attention, by their email."""
    return dict(world.sql(f"""
        SELECT convert_from(body, 'UTF8'), a.{column} FROM idem_attention a JOIN idem_outbox
          ON a.message_id::text = 'effect:' || (headers #>> '{{$idem_send,idempotency_key}}')"""))


def query(page, start):
    return re.search(rf"{start}\n(.*?)(```|  metrics:)", (TOP / page).read_text(), re.S)[1]


def example(page, name):
    return query(f"docs/{page}.md", f"psql name={name}").replace("inbox.", "")


ATTENTION = example("operations/failures", "attention")
HEALTH = example("start/production", "check")


def alarms(world):
    """What the checklist's two queries return, and the metrics that the alerts compare."""
    metrics = query("monitoring/queries.yaml", r"\nidem_inbox_attention:\n  query: \|")
    return {*(row[0] for row in world.sql(ATTENTION)),
            *(row[0] for row in world.sql(HEALTH) if row[0] == "retries"),
            *(name for name, in world.sql(f"""
                SELECT name FROM ({metrics}) m, LATERAL (VALUES
                    ('IdemInboxAttention', records > retrying OR reason = 'unsent'),
                    ('IdemInboxRetriesStalled', overdue_seconds > 600)) a (name, fires)
                WHERE fires"""))}


@scenario(quick=True)
def test_an_email_goes_out_once_after_an_error(world):
    world.tighten()
    world.sql("SELECT idem_set_schedule('orders', '200 ms', '200 ms')")
    # With 409, the provider says that it is still working on the call that has timed out.
    provider = Provider({"blip": [503, "ok"], "lost": ["lost", "ok"],
                         "slow": ["lost", 409, 409, "ok"]}, can_be_asked=True)
    runner = start(world, provider)
    finish(map(runner.handle, provider.plans))
    eventually(lambda: world.backlog("unsent"), 0)
    expect(sorted(provider.sent), ["blip", "lost", "slow"])
    expect([provider.count_calls(name) for name in provider.plans], [2, 2, 4])
    expect((provider.questions, world.sql("TABLE idem_attention")), ([], []))
    expect({level for level, _ in runner.logged("repeated with the same idempotency key")},
           {"warning"})
    expect([text for level, text in runner.log
            if level == "error" or "operator" in text or "sweeper" in text], [])


@scenario(any_runtime=True)
def test_a_runner_and_a_relay_never_repeat_the_same_call(world):
    world.sql("SELECT idem_set_schedule('orders', '200 ms', '200 ms')")
    names = [f"m{number}" for number in range(10)]
    provider = Provider({name: [503, "lost", 429, "ok"] for name in names}, concurrency=2)
    relay = world.start(relay=True, mailer=provider)
    runner = start(world, provider)
    finish(map(runner.handle, 2 * names))
    eventually(lambda: world.backlog("unsent"), 0)
    expect((sorted(provider.sent), len(provider.calls)), (names, 4 * len(names)))

    runner.stop().wait()
    provider.plans["request"] = ["lost", "ok"]
    world.sql("SELECT idem_enqueue_text('orders', 'email', 'request')")
    eventually(lambda: world.backlog("unsent"), 0)
    expect((provider.sent.count("request"), provider.count_calls("request")), (1, 2))
    expect(relay.logged("twice") + runner.logged("twice"), [])


@scenario(any_runtime=True)
def test_a_call_that_a_crash_has_interrupted_is_repeated_after_its_lease(world):
    retry_for_days(world)
    gate = Gate()
    provider = Provider({"a": [gate, "ok"]}, lease=HOUR)
    runner = start(world, provider)
    runner.handle("a")
    gate.wait_for()
    runner.kill()
    world.skip_time("25 min")
    runner = start(world, provider)
    eventually(lambda: failures(world), {"a": 1})
    expect(provider.count_calls("a"), 1)  # The first process might still be alive.
    require("may repeat the call within 82800 seconds" in world.unsent("error")["a"],
            "idem_attention cannot know that the call will be repeated")
    pass_time(world, provider, HOUR)
    eventually(lambda: world.backlog("unsent"), 0)
    expect((provider.sent, provider.count_calls("a")), (["a"], 2))


@scenario(any_edition=True, any_runtime=True)
def test_a_failing_email_holds_back_only_its_key_and_outlasts_the_schedule(world):
    world.sql("SELECT idem_set_schedule('orders', '200 ms', '200 ms')")
    provider = Provider({"a.1": [503, "lost", 503, "ok"], "bad.1": [500]})
    runner = start(world, provider, slots=1)
    for name in ("bad.1", "bad.2", "a.1", "a.2", "other"):
        runner.handle(name).wait()
    eventually(lambda: set(world.unsent("id")), {"bad.1", "bad.2"})
    expect([name for name in provider.sent if name != "other"], ["a.1", "a.2"])

    pass_time(world, provider, 7 * HOUR)
    calls = provider.count_calls("bad.1")
    wait_until(lambda: provider.count_calls("bad.1") > calls + 2)
    require("HTTP 500" in world.unsent("error")["bad.1"], "the answer was not stored")
    expect(runner.logged("parked"), [])
    provider.plans.clear()
    eventually(lambda: world.backlog("unsent"), 0)
    expect((len(provider.sent), provider.sent[3:]), (5, ["bad.1", "bad.2"]))


@scenario(any_runtime=True)
def test_no_call_is_repeated_once_the_provider_may_have_forgotten_its_key(world):
    retry_for_days(world)
    provider = Provider({"error": ["lost", 503], "later": ["lost", 429], "void": ["lost", 422]})
    runner = fail_once(world, provider)
    try_again(world, provider, 13 * HOUR)
    expect(world.unsent("parked"), {"error": None, "later": None, "void": True})
    expect((len(provider.calls), runner.logged("parked")[0][0]), (6, "error"))

    # A refusal has not restarted the window, and its last lease is a margin.
    try_again(world, provider, 11 * HOUR - 9 * MINUTE)
    calls_in_window = len(provider.calls)
    provider.plans.clear()
    try_again(world, provider, HOUR)
    before = failures(world)
    world.operate("SELECT idem_replay('orders')")
    wait_until(lambda: all(failures(world).get(name, 0) > before[name]
                           for name in world.unsent("id")))
    expect(sorted(provider.sent), ["error", "later", "void"], "the emails")
    expect((calls_in_window, len(provider.calls)), (6, 6))
    require(runner.logged("an operator must settle it"), "nothing asks for an operator")
    require("HTTP 503" in world.unsent("error")["error"], "the answer was overwritten")


@scenario(any_edition=True, any_runtime=True)
def test_the_provider_is_asked_after_the_window_but_never_during_a_lease(world):
    retry_for_days(world)
    provider = Provider({"arrived": ["lost", 503], "missing": [503]}, can_be_asked=True, lease=HOUR)
    fail_once(world, provider)
    try_again(world, provider, 22 * HOUR + 30 * MINUTE)
    expect(len(provider.calls), 4)
    provider.plans.clear()
    try_again(world, provider, 45 * MINUTE)
    expect((len(provider.calls), provider.questions), (4, []))
    pass_time(world, provider, 2 * HOUR)
    eventually(lambda: world.backlog("unsent"), 0)
    expect((sorted(provider.sent), len(provider.questions)), (["arrived", "missing"], 2))


@scenario(any_edition=True, any_runtime=True)
def test_only_a_repetition_s_own_refusal_delays_or_parks_it(world):
    retry_for_days(world)
    provider = Provider({"later": [503, Raise("later", after=2 * HOUR)],
                         "wrapped": [503, Raise("invalid", within="cause")]})
    fail_once(world, provider)
    try_again(world, provider, 5 * MINUTE)
    expect(world.unsent("round(extract(epoch FROM due_at - now()) / 3600)"),
           {"later": 2, "wrapped": 0})


@scenario(any_runtime=True)
def test_a_restore_does_not_restart_the_window(world):
    retry_for_days(world)
    provider = Provider({"before": ["lost", 503], "after": [429, "lost", 503]})
    runner = fail_once(world, provider)
    backup = world.back_up()
    try_again(world, provider, 5 * MINUTE)
    runner.stop().wait()
    world.restore(backup)

    # The backup knows when the first call began. The other's record is younger than its call.
    provider.plans.clear()
    provider.calls.clear()
    start(world, provider)
    try_again(world, provider, 21 * HOUR)
    expect((provider.called(), sorted(provider.sent)), (["before"], ["after", "before"]))
    expect(attempts(world, "state"), {"after": None})


@scenario(any_runtime=True)
def test_an_operator_is_needed_only_if_no_repetition_will_come(world):
    retry_for_days(world)
    provider = Provider({"a": [503]})
    runner = fail_once(world, provider)
    eventually(lambda: attempts(world, "state"), {"a": "retrying"})
    expect(attempts(world, "due_at"), world.unsent("due_at"))
    require(attempts(world, "effect_error")["a"].endswith("HTTP 503"), "the answer is not shown")
    try_again(world, provider, 5 * MINUTE)
    expect((alarms(world), provider.count_calls("a")), (set(), 2))

    runner.stop().wait()
    pass_time(world, provider, 20 * MINUTE)
    expect(alarms(world), {"retries", "IdemInboxRetriesStalled"}, "without a runner")

    # A replica without the option will not repeat the call.
    needs_operator = {"lease ran out", "IdemInboxAttention"}
    other = Provider({})
    del other.options["idempotency_window"]
    runner = start(world, other)
    eventually(lambda: alarms(world), needs_operator)
    runner.stop().wait()

    provider.plans["a"] = [503, 422, 503]
    start(world, provider)
    try_again(world, provider, 5 * MINUTE)
    expect((alarms(world), other.calls), (set(), []))
    try_again(world, provider, 5 * MINUTE)
    expect(alarms(world), needs_operator, "once it is parked")

    world.operate("SELECT idem_replay('orders')")
    eventually(lambda: (attempts(world, "state"), failures(world)), ({"a": "retrying"}, {"a": 6}))
    try_again(world, provider, 2 * HOUR)
    expect(alarms(world), {"unsent", "IdemInboxAttention"}, "after an hour, as for any message")
    try_again(world, provider, 22 * HOUR)
    expect(alarms(world), needs_operator, "after the window")
    require(all("HTTP 503" in str(row) for row in world.sql(ATTENTION)),
            "the checklist's query does not show the provider's error")
    world.sql(attempts(world, "resolve")["a"].replace("'?'", "'done'"))
    expect((alarms(world), world.backlog("unsent"), provider.sent), (set(), 0, []))


@scenario(any_edition=True, any_runtime=True)
def test_no_error_is_long_enough_to_hide_what_comes_next(world):
    def second_lines():
        return {re.sub("effect:[-0-9a-f]{36}", "effect:KEY", error.partition("\n")[2])
                for error in world.unsent("error").values()}

    def expect_readable_answers():
        for name, error in attempts(world, "effect_error").items():
            require(f"HTTP 503{pages[name][:100]}" in error, f"{name} is shown as {error[:200]}")

    # When escaped, these take 1 to 12 characters each. The spaces move the cut through an escape.
    pages = {f"{letter} {shift}": " " * shift + letter * 20_000
             for letter, shifts in {"e": 1, "é": 1, "я": 1, "語": 6, "😀": 12}.items()
             for shift in range(shifts)}
    plans = {name: [Raise(text=f"HTTP 503{page}")] for name, page in pages.items()}
    for within in ("cause", "group"):
        pages[within] = "語" * 20_000
        plans[within] = [Raise(text=f"HTTP 503{pages[within]}", within=within)]
    retry_for_days(world)
    provider = Provider(plans)
    fail_once(world, provider)
    for seconds in (0, 5 * MINUTE):
        if seconds:
            try_again(world, provider, seconds)
        expect(second_lines(), {"The outcome of effect:KEY is unknown. A runner may repeat the call"
                                " within 85800 seconds of the first."})
        eventually(lambda: attempts(world, "state"), dict.fromkeys(plans, "retrying"))
        expect(alarms(world), set())
        expect_readable_answers()

    try_again(world, provider, 24 * HOUR)
    expect(second_lines(),
           {"The outcome of effect:KEY is unknown until the provider or an operator settles it."})
    expect(attempts(world, "state"), dict.fromkeys(plans))
    expect_readable_answers()


@scenario(any_edition=True, any_runtime=True)
def test_a_window_must_be_finite_and_exceed_twice_the_lease(world):
    for window in (0.001, 1200, 1e9):
        runner = world.launch(mail_id)
        call = runner.create(mailer=Provider({}, idempotency_window=window, lease=600))
        error = (runner.start() if call.outcome() == "returned" else call).error()
        require(names_option(error, "idempotency_window") and "twice" in error, f"unclear: {error}")
