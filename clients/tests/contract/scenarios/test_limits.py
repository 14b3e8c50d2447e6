"""Handlers that hang, processes that freeze or die, and messages that are too large."""
import signal
import time
from contextlib import suppress

from harness import (
    SHORT_LIMIT, Gate, Raise, StepFailed, eventually, expect, finish, require, scenario,
)


@scenario(quick=True, adapters=True)
def test_a_handler_that_hangs_loses_its_transaction_and_its_slot(world):
    gate, woken = Gate(), []

    def hang(attempt):
        # Without the server's limits, only the runner can end the transaction. Its cancel request
        # misses a query that starts at that very moment, so closing the connection counts too.
        attempt.sql("SET LOCAL client_connection_check_interval = '1 s'")
        attempt.sql("SET LOCAL statement_timeout = 0")
        attempt.sql("SET LOCAL idle_in_transaction_session_timeout = 0")
        if attempt.id == "in a query":
            attempt.sql("CALL hang()")
        elif attempt.id == "in the commit":
            attempt.sql("INSERT INTO at_commit VALUES ('CALL hang()')")
        else:
            gate(attempt)
            for statement in ("INSERT INTO effect VALUES ('late')", "COMMIT"):
                with suppress(StepFailed):
                    attempt.sql(statement)
            woken.append(attempt.id)

    # More handlers stay hung than the pool has connections.
    names = sorted(["in a query", "in the commit", *(f"in the process {n}" for n in range(6))])
    handlers = dict.fromkeys(names, hang)
    runner = world.start(handlers, time_limit=SHORT_LIMIT, slots=3, pool={"size": 5})
    finish(map(runner.handle, names))
    expect((world.effects(), world.letters()), ([], dict.fromkeys(names, "retrying")))
    eventually(lambda: world.backends("wait_event = 'PgSleep'"), [])

    handlers.clear()
    world.retry_at_once()
    world.sql("SELECT idem_replay('orders')")
    eventually(world.effects, names)
    gate.open()
    eventually(lambda: len(woken), len(gate.arrived))
    runner.stop().wait()
    expect(world.effects(), names)


@scenario(any_edition=True)
def test_the_server_ends_the_transaction_of_a_frozen_process(world):
    gate = Gate()
    world.retry_at_once()
    runner = world.start(gate, time_limit=SHORT_LIMIT)
    runner.handle("a")
    gate.wait_for()
    runner.process.send_signal(signal.SIGSTOP)
    eventually(lambda: world.backends("backend_xid IS NOT NULL"), [])
    gate.open()
    runner.process.send_signal(signal.SIGCONT)
    eventually(world.effects, ["a"])


@scenario(any_edition=True)
def test_a_shorter_timeout_of_the_user_stays(world):
    world.sql("ALTER ROLE app SET statement_timeout = '50 s'")
    world.sql("ALTER ROLE app SET idle_in_transaction_session_timeout = '1 h'")
    runner = world.start("""
        DO $$ BEGIN
            ASSERT current_setting('statement_timeout') = '50s';
            ASSERT current_setting('idle_in_transaction_session_timeout')::interval
                BETWEEN '61 s' AND '70 s';
        END $$""")
    finish([runner.handle("new"), runner.receive("stored")])
    eventually(world.effects, ["new", "stored"])


@scenario(quick=True)
def test_a_letter_is_leased_for_the_time_limit(world):
    take = "SELECT message_id::text, was_reported FROM idem_retry_take('orders')"
    gate = Gate()
    world.retry_at_once()
    runner = world.start(gate, time_limit=3600, slots=1)
    runner.receive("a").wait()
    gate.wait_for()
    runner.kill()
    world.skip_time("55 min")
    expect(world.sql(take), [])
    world.skip_time("20 min")
    expect(world.sql(take), [("a", False)])


@scenario(any_edition=True)
def test_a_message_that_kills_five_processes_is_parked(world):
    world.retry_at_once()
    for try_number in range(1, 6):
        gate = Gate()
        runner = world.start(gate)
        if try_number == 1:
            runner.handle("killer", redelivered=True).wait()
        gate.wait_for()
        runner.kill()
        expect([attempt.try_number for attempt in runner.tries], [try_number])
        world.skip_time("5 min")
    expect(world.sql("SELECT 1 FROM idem_retry_take('orders')"), [])
    expect((world.letters(), world.effects()), ({"killer": "parked"}, []))


def test_letters_whose_process_died_run_one_at_a_time(world):
    world.retry_at_once()
    world.sql("SELECT idem_receive('suspect ' || n, 'orders', '') FROM generate_series(1, 3) n")
    world.sql("SELECT idem_retry_take('orders', 3, '1 ms')")
    suspects, gate = ["suspect 1", "suspect 2", "suspect 3"], Gate()
    runner = world.create(dict.fromkeys(suspects, gate))
    started = time.monotonic()
    runner.start().wait()
    gate.wait_for()
    require(time.monotonic() - started > 2, "the broker's redeliveries got no head start")

    # The take that finds this one would have found the other suspects.
    runner.receive("healthy").wait()
    eventually(world.effects, ["healthy"])
    expect(len(runner.tries), 2)
    gate.open()
    eventually(world.effects, ["healthy", *suspects])


def test_a_commit_that_hangs_is_not_blamed_on_the_handler(world):
    # COMMIT runs this cursor's query.
    runner = world.start("DECLARE slow CURSOR WITH HOLD FOR SELECT pg_sleep(600)",
                         time_limit=SHORT_LIMIT)
    for message_id in "abcde":  # On a busy machine, the handler itself can be late.
        runner.handle(message_id).wait()
        if "did not end within" in (error := world.letters("error")[message_id]):
            break
    require("did not end within" in error, error)
    expect(world.effects(), [])


@scenario(any_edition=True, any_runtime=True)
def test_a_body_too_large_to_park_is_refused_without_being_sent(world):
    body = b"\xff" * 2 ** 26  # Each of these bytes is escaped as four.
    runner = world.start(Raise(), find_key="key")
    # It is parked without a try, which spares the driver sending the body back.
    expect(runner.handle("huge", body, {"key": "throw"}).outcome(), "unstorable")
    require(runner.logged("too large to park"), "the refusal was not logged")
    runner.handle("next", b"\xff\\", {"key": "throw", "large": "x" * 2 ** 20}).wait()
    expect(world.letters("decode(payload ->> 0, 'escape')"), {"next": b"\xff\\"})
    require("too long" not in world.server.log.read_text(), "the server had to refuse the body")


@scenario(any_edition=True, any_runtime=True)
def test_a_webhook_learns_of_an_outage_even_if_it_is_too_large_to_store(world):
    runner = world.start()
    world.server.crash()
    runner.receive("large", b"x" * (2 ** 24 + 1)).error()


@scenario(any_runtime=True)
def test_a_large_body_has_the_fingerprint_that_the_server_computes(world):
    size = 2 ** 24 + 1
    world.sql("SELECT idem_claim('a', 'orders', idem_fingerprint(repeat('x', %s)::bytea)),"
              " idem_finish()", size)
    runner = world.start()
    runner.handle("a", b"x" * size).wait()
    expect((runner.tried(), world.letters()), ([], {}))
