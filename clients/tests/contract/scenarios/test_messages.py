"""New messages, copies and redeliveries, and what a handler gets."""
from harness import Gate, Raise, eventually, expect, finish, require, scenario, wait_until


@scenario(quick=True)
def test_copies_take_effect_once(world):
    runner = world.start()
    finish(runner.handle("a") for _ in range(3))
    expect(world.effects(), ["a"])
    finish([runner.handle("a", redelivered=True), runner.receive("a")])
    expect((runner.tried(), world.backlog("received"), world.letters()), (["a"], 0, {}))

    runner.handle("a", b"other content").wait()
    expect((world.letters(), world.letters("payload")), ({"a": "mismatch"}, {"a": "other content"}))
    expect(runner.tried(), ["a"])


def test_the_json_fingerprint_ignores_formatting(world):
    runner = world.start(fingerprint="json")
    for message_id, body in [("same", b"{}"), ("same", b"{ }"), ("other", b"{}"), ("other", b"[]"),
                             ("text", b"not JSON"), ("text", b"not JSON")]:
        runner.handle(message_id, body).wait()
    runner.handle("same", b" {}", redelivered=True).wait()
    expect((world.effects(), world.letters()), (["other", "same", "text"], {"other": "mismatch"}))


@scenario(any_edition=True)
def test_without_a_fingerprint_the_body_is_ignored(world):
    runner = world.start(fingerprint="none")
    runner.handle("a", b"one").wait()
    finish([runner.handle("a", b"two"), runner.receive("a", b"three")])
    expect((world.effects(), world.letters()), (["a"], {}))


@scenario(any_runtime=True)
def test_without_a_fingerprint_a_copy_that_fails_is_no_mismatch(world):
    world.sql("SELECT idem_receive('a', 'orders', 'one', after => '1 hour')")
    runner = world.start(Raise(), fingerprint="none")
    runner.handle("a", b"two").wait()
    expect(runner.tried(), ["a"])
    expect(world.column("SELECT state FROM idem_attention"), ["retrying"])


def test_without_a_fingerprint_copies_of_a_stored_message_are_no_mismatches(world):
    def compare_in_sql(attempt):
        attempt.sql("""SELECT "In box".idem_receive('by SQL', 'orders', 'two')""")

    def mismatches():
        return world.column("SELECT message_id::text FROM idem_attention WHERE reason = 'mismatch'")

    gate = Gate()
    world.sql("SELECT idem_receive('by SQL', 'orders', 'one', after => '1 hour')")
    runner = world.start({"busy": gate, "parked": Raise("invalid"), "compares": compare_in_sql},
                         fingerprint="none", slots=1, time_limit=600)
    runner.handle("parked", b"one").wait()
    busy = runner.handle("busy")
    gate.wait_for()
    for name in ("waiting", "parked"):
        for body in (b"one", b"two", b"three"):
            runner.receive(name, body).wait()
    expect(mismatches(), [])
    gate.open()
    busy.wait()
    eventually(world.effects, ["busy", "waiting"])
    expect(runner.tries[-1].body, b"one")

    # The option does not outlive the runner's own statement, on any of its connections.
    runner.handle("compares").wait()
    expect(mismatches(), ["by SQL"])


@scenario(quick=True)
def test_redeliveries_and_webhooks_are_stored_first(world):
    gate = Gate()
    runner = world.start(gate, time_limit=600)
    finish([runner.handle("redelivered", redelivered=True), runner.receive("webhook")])
    expect((world.backlog("received"), world.letters()), (2, {}))
    gate.open()
    eventually(world.effects, ["redelivered", "webhook"])
    expect(world.backlog("received"), 0)


@scenario(quick=True)
def test_every_try_gets_the_same_message(world):
    def fail_twice(attempt):
        if attempt.try_number < 3:
            raise Raise()

    bodies = {"binary": b"\0\xff\\", "empty": b"", "none": None, "tëxt": "ü".encode()}
    headers = {"Trace": "é\n'", "empty": ""}
    world.retry_at_once()
    runner = world.start(fail_twice)
    finish(runner.handle(name, body, headers) for name, body in bodies.items())
    finish(runner.receive(f"{name} stored", body, headers) for name, body in bodies.items())
    bodies |= {f"{name} stored": body for name, body in bodies.items()}
    eventually(world.effects, sorted(bodies))
    for name, body in bodies.items():
        tries = [each for each in runner.tries if each.id == name]
        expect([(each.try_number, each.body, each.headers) for each in tries],
               [(number, body, headers) for number in (1, 2, 3)])
    expect(world.letters(), {})


@scenario(quick=True)
def test_a_bad_id_is_parked_with_its_body(world):
    runner = world.start()
    finish(runner.handle(message_id, b"kept", redelivered=redelivered)
           for message_id in (None, "", "x" * 2000, "a\0b") for redelivered in (False, True))
    expect(list(world.letters("payload").values()), ["kept"] * 8)
    expect((set(world.letters().values()), runner.tried()), ({"parked"}, []))


def test_oversized_headers_run_directly(world):
    headers = {"large": "x" * 2 ** 20}
    runner = world.start({"fails": Raise()})
    runner.receive("works", headers=headers).wait()
    expect(world.effects(), ["works"])
    runner.handle("fails", b"kept", headers, redelivered=True).wait()
    expect((world.letters(), world.letters("payload")), ({"fails": "parked"}, {"fails": "kept"}))


@scenario(any_edition=True)
def test_an_oversized_body_runs_directly(world):
    size = 2 ** 24 + 1
    runner = world.start(Raise())
    runner.handle("a", b"x" * size, redelivered=True).wait()
    expect((runner.tried(), world.letters()), (["a"], {"a": "parked"}))
    expect(world.letters("length(payload #>> '{}')"), {"a": size})


@scenario(edition="portable")
def test_a_message_that_cannot_be_stored_is_refused(world):
    # The trigger stands in for a body of hundreds of megabytes.
    world.sql("""
        CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN RAISE program_limit_exceeded; END';
        CREATE TRIGGER refuse BEFORE INSERT ON idem_letter FOR EACH ROW
            WHEN (NEW.message_id::text ~ '^(huge|substitute)') EXECUTE FUNCTION refuse()""")
    runner = world.start({"huge": Raise()}, slots=1)
    expect(runner.handle("huge").outcome(), "unstorable")
    runner.handle("healthy").wait()
    expect(world.effects(), ["healthy"])


def test_a_copy_waits_for_the_transaction_that_holds_it(world):
    runner, other = world.start(slots=2), world.server.connect()
    for ending in ("COMMIT", "ROLLBACK"):
        other.execute(f"BEGIN; SELECT idem_claim('{ending}', 'orders'), idem_finish()")
        copy = runner.handle(ending)
        wait_until(lambda: world.backends("wait_event_type = 'Lock'"))
        runner.handle(f"before {ending}").wait()
        require(not copy.ended.is_set(), "the copy did not wait")
        other.execute(ending)
        copy.wait()
    expect(world.effects(), ["ROLLBACK", "before COMMIT", "before ROLLBACK"])


def test_an_interrupted_side_effect_with_the_same_id_holds_no_slot(world):
    world.sql("SELECT idem_begin('a', 'orders')")
    world.sql("SELECT idem_extend('a', 'orders', '0')")
    runner = world.start()
    runner.handle("a", b"kept", redelivered=True).wait()
    expect((runner.tried(), list(world.letters("payload").values())), ([], ["kept"]))
