"""The runner on every driver, beyond the contract suite."""
import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor

import django.db
import pytest

from callbacks import nothing, raising, wait_until
from idem_inbox import InvalidMessage, Message, RunnerStopped
from idem_inbox.database.settings import ServerLimits
from relay import Relay
from runners import POOL_SIZE, RIGS, Atomic, Sessions
from servers import require_pooler


def recording(rig, then=nothing):
    async def handler(tx, message):
        await rig.sql(tx, "INSERT INTO effect VALUES (%s)", message.id)
        await then(tx, message)
    return handler


def test_copies_mismatches_and_bad_ids(rig, world):
    rig.start(world.consumer, recording(rig), fingerprint="json")
    for message in [Message("a", "{}"), Message("a", "{ }"), Message("a", "{}", redelivered=True),
                    Message("a", "[]"), Message("b", "not JSON"), Message(None, "none"),
                    Message("", "empty", redelivered=True), Message(b"\xff", "binary")]:
        rig.handle(message)
    assert (world.effects(), world.dead()) == (["a", "b"], ["[]", "binary", "empty", "none"])
    assert world.value("SELECT count(*) FROM idem_attention"
                       " WHERE consumer = $consumer AND state = 'retrying'") == 0


def test_every_try_gets_the_same_message(rig, world):
    tries = []

    async def handler(_tx, message):
        tries.append((message.id, message.try_number, message.body, dict(message.headers)))
        message.headers["changed"] = message.body = "by the handler"
        if message.try_number < 3:
            raise ConnectionError

    world.hurry()
    rig.start(world.consumer, handler)
    bodies = ["text", b"\0\xff", b"", None]
    for number, body in enumerate(bodies):
        rig.handle(Message(number, body, headers={b"h": (1, b"\xff")}))
    wait_until(lambda: len(tries) == 12 and not world.letters())
    assert sorted(tries, key=lambda each: each[:2]) == [
        (str(number), try_number, body, {"h": [1, b"\xff"]})
        for number, body in enumerate(bodies) for try_number in (1, 2, 3)]


def test_system_exit_in_a_handler_is_a_failure(rig, world):
    rig.start(world.consumer, raising(SystemExit()))
    rig.handle(Message("a"))
    assert [is_retried for is_retried, _ in world.letters().values()] == [True]


def test_a_transaction_that_cannot_commit_is_noticed(rig, world):
    async def misbehave(tx, message):
        for statement in message.body.split(";"):
            with contextlib.suppress(Exception):
                await rig.sql(tx, statement)
        if message.id == "flag":
            django.db.transaction.set_rollback(True, tx.alias)

    rig.start(world.consumer, recording(rig, misbehave))
    bodies = {"swallows": "SELECT 1 / 0", "rolls back": "ROLLBACK", "chains": "ROLLBACK AND CHAIN",
              "begins": "ROLLBACK;BEGIN;INSERT INTO effect VALUES ('half')", "commits": "COMMIT"}
    if isinstance(rig, Atomic):
        bodies["flag"] = "SELECT"
    for name, body in bodies.items():
        rig.handle(Message(name, body))
    assert (world.effects(), world.letters().keys()) == ([], bodies.keys())


@pytest.mark.parametrize("rig", [name for name in RIGS if "pgbouncer" in name], indirect=True)
def test_the_time_limit_frees_slots_and_connections_behind_pgbouncer(rig, world):
    woken, hanging = threading.Event(), set()

    async def hang(tx, message):
        if message.body == "in a query":
            await rig.sql(tx, "SELECT pg_sleep(600)")
        elif message.body == "in the commit":
            await rig.sql(tx, "INSERT INTO at_commit VALUES ('SELECT pg_sleep(600)')")
        elif message.body:
            hanging.add(message.id)
            await rig.wait(woken)
            for statement in ("INSERT INTO effect VALUES ('late')", "COMMIT"):
                with contextlib.suppress(Exception):
                    await rig.sql(tx, statement)
            hanging.remove(message.id)

    world.execute("SELECT idem_set_schedule($consumer, '1 hour', '1 hour')")
    runner = rig.start(world.consumer, recording(rig, hang), time_limit=0.5)
    transactions = runner._lifecycle._transactions
    transactions._server_limits = ServerLimits(600, 1)  # or they would end the transactions too
    bodies = ["in a query", "in the commit"] + ["in the process"] * POOL_SIZE
    with ThreadPoolExecutor() as threads:
        list(threads.map(rig.handle, [Message(n, body) for n, body in enumerate(bodies)]))
    assert list(world.letters().values()) == [
        (True, "TimeoutError: the transaction did not end within 0.5 seconds")] * len(bodies)
    transactions._time_limit = 60
    rig.handle(Message("healthy"))
    woken.set()
    wait_until(lambda: not hanging)
    rig.stop(runner)
    assert world.effects() == ["healthy"]


def test_a_failing_hook_changes_nothing(rig, world):
    calls = []

    @contextlib.contextmanager
    def observe(call):
        yield
        calls.append((call.operation, *[result.verdict for result in call.results]))
        raise KeyError

    rig.start(world.consumer, raising(InvalidMessage()), observe=observe)
    rig.handle(Message("a"))
    rig.run(rig.runner.receive(Message("b")))
    wait_until(lambda: len(calls) == 3)
    assert sorted(calls) == [("process", "dead"), ("receive", "ack"), ("retry", "dead")]


@pytest.mark.parametrize("rig", list(RIGS)[:1], indirect=True)
def test_the_hook_can_tell_a_retry_from_the_end_of_the_schedule(rig, world):
    states = []

    @contextlib.contextmanager
    def observe(call):
        yield
        states.append(call.results[0].state)

    world.execute("SELECT idem_set_schedule($consumer, '10 ms', '20 ms', '200 ms')")
    rig.start(world.consumer, raising(KeyError()), observe=observe)
    rig.handle(Message("a"))
    wait_until(lambda: "parked" in states and "retrying" in states)
    assert states.count("parked") == 1 and world.letters()["a"][0] is False


@pytest.mark.parametrize("rig", [name for name in RIGS if "asyncpg" not in name], indirect=True)
def test_the_round_trips_of_a_healthy_message(rig, world, monkeypatch):
    """The claim, the work, idem_finish() and COMMIT.

    An ORM sends BEGIN by itself, and under SQLAlchemy the server confirms the commit. That takes a
    transaction, which only psycopg 3 can send at once.
    """
    monkeypatch.setattr("idem_inbox.runtime.interface.Activities.spawn", lambda *_: None)
    relay = Relay("127.0.0.1", int(require_pooler()))
    rig = type(rig)(rig.edition, **relay.address)
    with contextlib.closing(relay), rig.closing:
        rig.start(world.consumer, recording(rig), publish=nothing)
        counts = []
        for number in range(20):
            before = relay.count_round_trips()
            rig.handle(Message(number, "x"))
            counts.append(relay.count_round_trips() - before)
    expected = 6 if isinstance(rig, Sessions) else 5 if isinstance(rig, Atomic) else 4
    if isinstance(rig, Sessions) and rig.database.kw["bind"].driver != "psycopg":
        expected += 2
    assert counts[10:] == [expected] * 10  # once the pool has connected


def test_a_second_start_says_why_it_fails(rig, world):
    runner = rig.start(world.consumer, nothing)
    rig.stop(runner)
    with pytest.raises(RunnerStopped, match="cannot be started again"):
        rig.run(runner.start())
