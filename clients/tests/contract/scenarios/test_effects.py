"""Side effects that run after the commit, and are never repeated blindly."""
import hashlib
import json
import time
import uuid

from harness import (
    SHORT_LIMIT, Gate, Mailer, Raise, eventually, expect, expect_to_wait, finish,
    require, scenario, wait_until,
)


def mail_id(attempt):
    attempt.send(attempt.id.encode(), destination="email")


def start(world, mailer, handler=mail_id, publish_timeout=600, **options):
    return world.start(handler, mailer=mailer, publish_timeout=publish_timeout, **options)


def key_of(message_id, number=1):
    digest = hashlib.sha256(f"orders\0{message_id}\0email\0{number}".encode()).digest()
    return str(uuid.UUID(bytes=digest[:16]))


def record(world, message_id, column="state"):
    return world.value(f"SELECT (SELECT {column} FROM idem_status(%s, 'orders'))",
                       f"effect:{key_of(message_id)}")


def sweep(world):
    """Ends all leases, and waits until each message that is not parked has had one more try."""
    world.sql("UPDATE idem_outbox SET error = NULL WHERE parked IS NULL")
    world.age("90 min")
    wait_until(lambda: all(world.unsent("error").values()))


def crash_while_mailing(world, names):
    gate = Gate()
    runner = start(world, Mailer(gate, lease=600))
    for name in names:
        runner.handle(name)
    gate.wait_for(len(names))
    runner.kill()
    eventually(world.backends, [])


@scenario(quick=True, adapters=True)
def test_an_effect_runs_once_after_the_commit(world):
    conflicts = ["CALL fail('40001')"]

    def handler(attempt):
        attempt.send(b"first", {"to": "Zoë"}, destination="email")
        attempt.send(b"event")
        attempt.send(b"second", destination="email")
        if attempt.id == "fails":
            raise Raise()
        if conflicts:
            attempt.sql(conflicts.pop())

    def check_first(outgoing):
        expect((world.effects(), record(world, "é")), (["é"], "in_progress"))
        expect(outgoing.headers, {"to": "Zoë"})
        expect(world.unsent("headers -> '$idem_send'")["first"], {"idempotency_key": key_of("é")})
        eventually(lambda: world.backends("xact_start IS NOT NULL"), [])

    world.tighten()
    mailer = Mailer({"first": check_first}, lease=600)
    runner = start(world, mailer, handler, publish=True)
    for name in ("fails", "é", "é"):
        runner.handle(name).wait()
    expect([(each.text, each.idempotency_key) for each in mailer.calls],
           [("first", key_of("é", 1)), ("second", key_of("é", 2))])
    expect([each.text for each in runner.published], ["event"])

    world.operate("SELECT idem_forget('é', 'orders')")
    runner.handle("é").wait()
    expect((world.effects(), len(mailer.calls), world.backlog("unsent")), (["é", "é"], 2, 0))


@scenario(any_edition=True, any_runtime=True)
def test_an_effect_that_did_not_happen_is_retried_or_parked(world):
    refusals = {"for long": Raise("later"), "for ever": Raise("later", "over quota"),
                "invalid": Raise("invalid", "no such mailbox")}
    world.sql("SELECT idem_set_schedule('orders', '1 hour', '1 hour', '4 hours')")
    mailer = Mailer(refusals, was_done=True)
    runner = start(world, mailer, slots=1)
    finish(map(runner.handle, [*refusals, "healthy"]))
    expect(world.unsent("parked"), {"for long": None, "for ever": None, "invalid": True})
    require("no such mailbox" in world.unsent("error")["invalid"], "the error was not stored")
    sweep(world)
    del refusals["for long"]
    for _ in range(3):
        sweep(world)
    expect(world.unsent("parked"), {"for ever": True, "invalid": True})
    expect([mailer.called().count(name) for name in ("for long", "invalid", "healthy")], [3, 1, 1])

    refusals.clear()
    mailer.calls.clear()
    world.operate("SELECT idem_replay('orders')")
    eventually(lambda: world.backlog("unsent"), 0)
    expect((mailer.called(), mailer.questions), (["for ever", "invalid"], []))


@scenario(edition="portable")
def test_after_a_crash_the_provider_is_asked(world):
    def deny(outgoing):
        expect((record(world, "lost", "attempt"), outgoing.idempotency_key), (2, key_of("lost")))
        return False

    # From was_done, these errors say nothing about whether the effect has happened.
    unknown = {"unsure": None, "error": Raise(), "later": Raise("later"), "bad": Raise("invalid")}
    answers = {"arrived": True, "lost": deny} | unknown
    crash_while_mailing(world, answers)
    mailer = Mailer(was_done=answers)
    runner = start(world, mailer)
    finish(runner.handle(name, redelivered=True) for name in answers)
    expect((mailer.calls, mailer.questions), ([], []))  # The first process might still be alive.

    for _ in range(2):
        sweep(world)
        expect((mailer.called(), set(world.unsent("id"))), (["lost"], set(unknown)))
        eventually(lambda: {record(world, name) for name in unknown}, {"needs_reconciliation"})
    answers.update(dict.fromkeys(unknown, True))
    sweep(world)
    expect((mailer.called(), world.sql("TABLE idem_attention")), (["lost"], []))


@scenario(any_edition=True, any_runtime=True)
def test_a_slow_answer_holds_up_no_other_and_can_be_outdated(world):
    gate = Gate()

    def deny_slowly(outgoing):
        gate(outgoing)
        return False

    for name in ("slow", "other"):
        note = json.dumps({"$idem_send": {"idempotency_key": key_of(name)}})
        world.sql(f"SELECT idem_claim('{name}', 'orders'), idem_send('email', '{name}', '{note}');"
                  " SELECT idem_finish()")
    slow = f"effect:{key_of('slow')}"
    world.sql("SELECT idem_begin(%s, 'orders')", slow)
    world.age("1 hour")
    mailer = Mailer(was_done=deny_slowly, lease=600)
    start(world, mailer)
    gate.wait_for()
    eventually(mailer.called, ["other"])

    # The lease runs out, as if the process were frozen, and another replica takes over.
    world.sql("SELECT idem_extend(%s, 'orders', '0', attempt => 2)", slow)
    expect(world.value("SELECT idem_takeover(%s, 'orders')", slow), 3)
    gate.open()
    wait_until(lambda: all(world.unsent("error").values()))
    expect((mailer.called(), list(world.unsent("id"))), (["other"], ["slow"]))


@scenario(any_edition=True, any_runtime=True)
def test_an_operator_settles_an_unknown_outcome(world):
    # A refusal within another error proves nothing: a fallback may have timed out after it.
    failures = {"lost": Raise(), "arrived": Raise(), "cause": Raise("later", within="cause"),
                "group": Raise("invalid", within="group")}
    if world.runner_name in ("python", "asyncio"):
        failures["undecodable answer"] = Raise("unicode")
    names, mailer = sorted(failures), Mailer(failures, lease=600)
    runner = start(world, mailer)
    finish(map(runner.handle, names))
    expect(world.unsent("parked"), dict.fromkeys(names))
    failures.clear()
    sweep(world)
    expect(mailer.called(), names)
    world.operate("SELECT idem_replay('orders')")
    eventually(lambda: world.unsent("due_at > now() AND taken IS NULL"), dict.fromkeys(names, True))
    expect(mailer.called(), names)

    for name, error in world.unsent("error").items():
        record_id, action = f"effect:{key_of(name)}", "abandon" if name == "lost" else "complete"
        require(record_id in error and "operator" in error.lower(), f"an unclear error: {error}")
        expect(world.operate("SELECT idem_settle(message_id, consumer, entry, %s)"
                             " FROM idem_attention WHERE message_id = %s", action, record_id), True)
    world.operate("SELECT idem_replay('orders')")
    eventually(lambda: world.backlog("unsent"), 0)
    expect(mailer.called(), sorted([*names, "lost"]))


@scenario(any_runtime=True)
def test_effects_imported_after_a_restore_are_not_repeated(world):
    # The backup has a message in each state.
    world.tighten()
    gate = Gate()
    mailer = Mailer({"refused": Raise("later"), "parked": Raise("invalid"), "running": gate},
                    lease=600)
    runner = start(world, mailer, dict.fromkeys(["done", "refused", "parked", "running"], mail_id)
                   | {"retrying": Raise()})
    finish(map(runner.handle, ["done", "refused", "parked", "retrying"]))
    runner.handle("running")
    gate.wait_for()
    runner.kill()
    eventually(world.backends, [])

    # By now, the provider has the keys of all these.
    is_new = {"done": False, "running": False, "refused": True, "parked": True, "retrying": True,
              "resent": True}
    query = "SELECT idem_import('effect:' || %s, 'orders')"
    expect({name: world.operate(query, key_of(name)) for name in is_new}, is_new)
    world.operate("SELECT idem_replay('orders')")

    world.age("90 min")
    mailer = Mailer(was_done={"running": True})
    runner = start(world, mailer)
    finish(map(runner.handle, ["resent", "new"]))
    eventually(world.effects, sorted([*is_new, "new"]))
    eventually(lambda: world.backlog("unsent"), 0)
    expect((mailer.called(), world.sql("TABLE idem_attention")), (["new"], []))


@scenario(any_edition=True)
def test_a_slow_effect_keeps_its_lease_and_counts_when_it_ends(world):
    gate = Gate()
    mailer = Mailer({"slow": gate}, lease=SHORT_LIMIT)
    runner = start(world, mailer, publish_timeout=1, slots=1)
    runner.handle("slow").wait()
    gate.wait_for()
    eventually(runner.status, "stuck")
    start(world, mailer).handle("slow", redelivered=True).wait()
    lease_end = record(world, "slow", "lease_until")
    wait_until(lambda: (record(world, "slow", "lease_until") - lease_end).seconds >= SHORT_LIMIT)
    world.sql("ALTER FUNCTION idem_extend RENAME TO missing")
    wait_until(lambda: runner.logged("renew"))
    world.sql("ALTER FUNCTION missing RENAME TO idem_extend")
    gate.open()
    eventually(lambda: (record(world, "slow"), world.backlog("unsent")), ("completed", 0))
    expect(mailer.called(), ["slow"])
    eventually(runner.status, "ready")


@scenario(any_edition=True)
def test_a_result_is_recorded_after_an_outage_and_before_a_stop(world):
    outage, stop = Gate(), Gate()
    mailer = Mailer({"outage": outage, "stop": stop}, lease=600)
    runner = start(world, mailer, grace=600)
    call = runner.handle("outage")
    outage.wait_for()
    world.server.crash()
    outage.open()
    eventually(runner.status, "waiting_for_database")
    world.server.start()
    call.wait()
    eventually(lambda: record(world, "outage"), "completed")

    runner.handle("stop")
    stop.wait_for()
    stopping = runner.stop()
    wait_until(lambda: runner.receive("outage").outcome() == "stopped")
    expect_to_wait([stopping])
    stop.open()
    stopping.wait()
    expect((record(world, "stop"), world.backlog("unsent")), ("completed", 0))
    expect(mailer.called(), ["outage", "stop"])


@scenario(any_edition=True, only=["python", "asyncpg", "node", "dotnet"])
def test_a_database_that_allows_no_connections_has_not_taken_the_record(world):
    """Both are SQLSTATE 55000."""
    gate = Gate()
    runner = start(world, Mailer(gate, lease=600))
    call = runner.handle("a")
    gate.wait_for()
    world.sql("UPDATE pg_database SET datallowconn = false")
    world.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'app'")
    gate.open()
    wait_until(lambda: world.server.log.read_text().count("not currently accepting") >= 10)
    world.sql("UPDATE pg_database SET datallowconn = true")
    call.wait()
    eventually(lambda: (record(world, "a"), runner.logged("twice")), ("completed", []))


@scenario(any_runtime=True)
def test_an_effect_begins_only_once_a_failover_would_remember_it(world):
    def mail_after_an_event(attempt):
        attempt.send()
        mail_id(attempt)

    def mail(outgoing):
        lease_ends.append(record(world, "a", "lease_until"))
        mailing(outgoing)

    publishing, mailing, lease_ends = Gate(), Gate(), []
    world.sql("ALTER ROLE app SET synchronous_commit = off")
    standby, mailer = world.add_synchronous_standby(), Mailer(mail, lease=SHORT_LIMIT)
    runner = start(world, mailer, mail_after_an_event, publish=publishing, time_limit=600)
    runner.handle("a")
    publishing.wait_for()
    standby.crash()
    publishing.open()
    wait_until(lambda: world.backends("wait_event = 'SyncRep'") or mailer.calls)
    time.sleep(SHORT_LIMIT)  # The lease ends during the commit, so another replica could take over.
    expect(mailer.calls, [])
    standby_returns = world.value("SELECT now()")
    standby.start()
    mailing.wait_for()
    require(lease_ends[0] > standby_returns, "the effect began after its lease had ended")
    world.server.crash()
    world.promote(standby)
    expect(record(world, "a", "attempt"), 1)
    mailing.open()
    eventually(lambda: record(world, "a"), "completed")
    expect(mailer.called(), ["a"])


@scenario(any_edition=True, any_runtime=True)
def test_a_duplicate_during_an_effect_is_no_failure(world):
    gate = Gate()
    mailer = Mailer(gate, lease=600)
    runner = start(world, mailer)
    first = runner.handle("a")
    gate.wait_for()
    runner.handle("a").wait()
    gate.open()
    first.wait()
    expect((len(mailer.calls), [text for level, text in runner.log if level != "info"]), (1, []))


@scenario(any_runtime=True)
def test_a_message_for_an_effect_never_goes_to_the_broker(world):
    def handler(attempt):
        mail_id(attempt)
        attempt.send(b"behind it")

    def request(tx):
        tx.send(b"request", destination="email", sender="orders", properties={"is_effect": True})
        tx.send(b"event", sender="orders")

    world.retry_at_once()
    before = world.start(handler, mailer=Mailer(Raise("later")))
    before.handle("handler").wait()
    before.stop().wait()

    renamed = world.start(handler, publish=True, mailers={"mail": Mailer()})
    renamed.handle("handler").wait()
    renamed.transaction(request).wait()
    world.sql("""SELECT idem_enqueue_text('orders', 'email', 'SQL',
                                          '{"$idem_send": {"idempotency_key": "receipt 7"}}')""")
    world.age("1 day")
    eventually(lambda: len(world.unsent("id")), 4)
    expect([each.text for each in renamed.published], ["event"])
    expect(world.value("SELECT count(*) FROM idem_attention WHERE reason = 'unsent'"), 3)

    mailer = Mailer()
    world.start(relay=True, mailer=mailer)
    eventually(lambda: world.backlog("unsent"), 0)
    expect(mailer.called(), ["SQL", "handler", "request"])
    expect([each.text for each in renamed.published], ["event", "behind it"])
    require("receipt 7" in [each.idempotency_key for each in mailer.calls], "the key was lost")


@scenario(any_runtime=True)
def test_the_answer_of_the_provider_stays(world):
    def wait_for_a_try():
        tries = world.unsent("coalesce(tries, 0)")
        world.age("90 min")
        wait_until(lambda: all(count > tries[name] for name, count in world.unsent(
            "CASE WHEN taken THEN 0 ELSE coalesce(tries, 0) END").items()))

    answers = {"a": "no such user", "b": "no such user", "c": "timed out after DATA"}
    mailer = Mailer({name: Raise(text=text) for name, text in answers.items()}, lease=2 * 3600,
                    was_done={})
    runner = start(world, mailer)
    finish(map(runner.handle, answers))
    errors = world.unsent("error")
    for name, error in errors.items():
        require(answers[name] in error and key_of(name) in error, f"an unclear error: {error}")
    for _ in ("the attempt's lease is running", "the provider cannot tell"):
        wait_for_a_try()
        finish(map(runner.handle, answers))
        expect(world.unsent("error"), errors)
    causes = world.unsent("cause")
    require(causes["a"] == causes["b"] != causes["c"], f"wrong causes: {causes}")
    expect((mailer.called(), len(mailer.questions) >= 3), (sorted(answers), True))


@scenario(any_edition=True, any_runtime=True)
def test_an_effect_can_say_when_to_try_again(world):
    def wait_for_hours(hours):
        eventually(lambda: world.unsent("round(extract(epoch FROM due_at - now()) / 3600)"),
                   {"a": hours})

    world.retry_at_once()
    refusals = {"a": Raise("later", after=2 * 3600)}
    mailer = Mailer(refusals)
    runner = start(world, mailer)
    for _ in ("first", "duplicate"):
        runner.handle("a").wait()
        wait_for_hours(2)
    refusals["a"] = Raise("later", after=3 * 3600)
    world.age("2 hours")
    wait_for_hours(3)
    expect(mailer.called(), ["a", "a"])


@scenario(any_edition=True)
def test_an_effect_keeps_to_its_concurrency(world):
    gate, names = Gate(), [f"m{number}" for number in range(6)]
    mailer = Mailer(gate, concurrency=2, lease=600)
    runner = start(world, mailer, slots=1)
    finish(map(runner.handle, names))
    gate.wait_for(2)
    lease_end = world.value("SELECT max(leased_until) FROM idem_outbox")
    wait_until(lambda: world.value("SELECT max(leased_until) FROM idem_outbox") > lease_end)
    # After a crash, only these two would be unknown.
    expect((len(gate.arrived), world.value("SELECT sum(tries) FROM idem_outbox")), (2, 2))
    expect([record(world, name) for name in names].count("in_progress"), 2)
    gate.open()
    eventually(mailer.called, names)


@scenario(any_edition=True)
def test_an_overdue_effect_with_a_limit_is_logged_and_not_stuck(world):
    gate = Gate()
    runner = start(world, Mailer(gate, concurrency=2, lease=600), publish_timeout=1, slots=1)
    runner.handle("a").wait()
    wait_until(lambda: runner.logged("still running"))
    expect(runner.status(), "ready")
    gate.open()
    eventually(lambda: (record(world, "a"), world.backlog("unsent")), ("completed", 0))


@scenario(any_edition=True, any_runtime=True)
def test_the_status_names_an_effect_whose_calls_are_all_overdue(world):
    gates = {"a": Gate(), "b": Gate()}
    runner = start(world, Mailer(gates, concurrency=2, lease=600), publish_timeout=1, slots=1)
    runner.handle("a").wait()
    wait_until(lambda: runner.logged("still running"))
    expect(runner.status("detail"), None)
    runner.handle("b").wait()
    eventually(lambda: (runner.status(), runner.status("detail")),
               ("ready", "all calls that the effect 'email' allows are overdue"))
    gates["a"].open()
    eventually(lambda: runner.status("detail"), None)


@scenario(any_edition=True)
def test_a_busy_runner_leaves_a_relay_its_share_of_a_limit(world):
    mailer = Mailer(lambda _: time.sleep(0.2), concurrency=1)
    world.sql("SELECT idem_register('web', owner => 'app')")
    runner = start(world, mailer)
    runner.call("start_relay", sender="web").wait()
    world.sql("SELECT idem_enqueue_text('orders', 'email', 'news', NULL, n::text)"
              " FROM generate_series(1, 40) n")
    wait_until(lambda: mailer.calls)
    world.sql("SELECT idem_enqueue_text('web', 'email', 'password')")
    wait_until(lambda: "password" in mailer.called())
    place = [each.text for each in mailer.calls].index("password")
    require(place < 35, f"the relay had to wait for {place} calls")
    wait_until(lambda: len(mailer.calls) > place + 2)


@scenario(any_edition=True)
def test_an_effect_keeps_to_its_rate(world):
    def handler(attempt):
        attempt.send(attempt.id.encode(), destination=attempt.id.split()[0])

    times = []
    email, rare = Mailer(lambda _: times.append(time.monotonic()), per_second=2), Mailer(
        per_second=0.001)
    runner = world.start(handler, mailers={"email": email, "rare": rare}, slots=1)
    started = time.monotonic()
    finish(runner.handle(f"{name} {number}") for name in ("rare", "email") for number in range(7))
    eventually(lambda: list(world.unsent("coalesce(tries, 0)").values()), [0] * 6)
    expect((len(times), len(rare.calls)), (7, 1))
    for number, moment in enumerate(times):
        require(moment >= started + number // 2, f"call {number + 1} came too early")


@scenario(any_edition=True, any_runtime=True)
def test_a_late_duplicate_performs_the_effect_whose_lease_it_has_renewed(world):
    mailer = Mailer(lease=600)
    without_effects = world.start(lambda attempt: attempt.send(b"receipt", destination="email"))
    runner = world.start(mailer=mailer, polling=False, publish_timeout=30)
    without_effects.handle("a").wait()
    world.age("50 s")
    runner.handle("a").wait()
    expect(mailer.called(), ["receipt"])
