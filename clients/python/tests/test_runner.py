"""The runner, on every driver."""
import contextlib
import os
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import django.db
import pytest

from callbacks import nothing, raising, wait_until
from drivers import resolved
from idem_inbox import InvalidMessage, Message, RetryLater, RunnerStopped
from idem_inbox.database.settings import ServerLimits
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


def test_what_is_parked_and_what_is_retried(rig, world):
    async def handler(tx, message):
        if message.id in errors:
            raise errors[message.id]
        await rig.sql(tx, message.body)

    errors = {"invalid": InvalidMessage(), "later": RetryLater(after=7200), "exit": SystemExit()}
    world.execute("SELECT idem_set_schedule($consumer, '1 hour', '1 hour')")
    rig.start(world.consumer, handler)
    for name, body in [*dict.fromkeys(errors, "").items(), ("data", "SELECT fail('22003')"),
                       ("killed", "SELECT die()"),
                       ("commit", "INSERT INTO at_commit VALUES ('SELECT die()')")]:
        rig.handle(Message(name, body))
    assert {name: again for name, (again, _) in world.letters().items()} == {
        "invalid": False, "data": False, "later": True, "exit": True, "killed": True,
        "commit": True}
    assert world.value("SELECT array_agg(message_id::text) FROM idem_letter JOIN idem_consumer"
                       " USING (consumer_id) WHERE name = $consumer"
                       " AND due_at > now() + '90 min'") == ["later"]


def test_a_transaction_that_cannot_commit_is_noticed(rig, world):
    async def misbehave(tx, message):
        for statement in message.body.split(";"):
            with contextlib.suppress(Exception):
                await rig.sql(tx, statement)
        if message.id == "flag":
            django.db.transaction.set_rollback(True, tx.alias)

    rig.start(world.consumer, recording(rig, misbehave))
    bodies = {"swallows": "SELECT 1 / 0", "rolls back": "ROLLBACK", "chains": "ROLLBACK AND CHAIN",
              "begins": "ROLLBACK;BEGIN;INSERT INTO effect VALUES ('half')"}
    if isinstance(rig, Atomic):
        bodies["flag"] = "SELECT"
    for name, body in bodies.items():
        rig.handle(Message(name, body))
    assert (world.effects(), world.letters().keys()) == ([], bodies.keys())
    rig.handle(Message("commits", "COMMIT"))
    assert world.effects() == ["commits"] and "COMMIT" in world.dead()


def test_sending_from_a_tenant_s_role(rig, world):
    published = []

    async def send(tx, message):
        await rig.sql(tx, "SET LOCAL ROLE tenant")
        await rig.sql(tx, "SET LOCAL search_path = nowhere")
        await resolved(rig.runner.send(tx, message, "out", message.id))

    async def publish(outgoing):
        published.append(outgoing.body)

    rig.start(world.consumer, recording(rig, send), publish=publish)
    rig.handle(Message("a"))
    assert published == [b"a"]
    rig.run(rig.runner.receive(Message("b")))
    wait_until(lambda: published == [b"a", b"b"])


def test_a_hung_publish_is_left_to_the_sweeper(rig, world):
    calls = []

    async def send(tx, message):
        await resolved(rig.runner.send(tx, message, "out", ""))

    async def publish(outgoing):
        calls.append(outgoing.id)
        if len(calls) == 1:
            await rig.wait(rig.released)

    world.hurry()
    rig.start(world.consumer, send, publish=publish, publish_timeout=0.2)
    rig.handle(Message("a"))
    wait_until(lambda: not world.value("SELECT count(*) FROM idem_unsent('a', $consumer)"))
    assert len(calls) > 1 and len(set(calls)) == 1


def test_the_time_limit_frees_slots_and_connections(rig, world):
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


def test_stopping(rig, world):
    finishing, running = threading.Event(), []

    async def wait(_tx, message):
        running.append(message.id)
        await rig.wait(finishing if message.id == "finishes" else rig.released)

    runner = rig.start(world.consumer, recording(rig, wait), slots=2)
    rig.run(runner.receive(Message("letter")))
    wait_until(lambda: running)
    with ThreadPoolExecutor() as threads:
        finishes = threads.submit(rig.handle, Message("finishes"))
        wait_until(lambda: len(running) == 2)
        waits = threads.submit(rig.handle, Message("waits"))
        threads.submit(rig.stop, runner)
        assert isinstance(waits.exception(), RunnerStopped)
        finishing.set()
        finishes.result()
        runner._lifecycle._grace = 0
        rig.stop(runner)
    assert world.effects() == ["finishes"]
    assert world.execute("SELECT message_id, was_reported FROM idem_retry_take($consumer)"
                         ).fetchall() == [("letter", True)]


def test_a_delivery_that_outlasts_the_grace_period(rig, world):
    running = threading.Event()

    async def wait(tx, _message):
        running.set()
        await rig.sql(tx, "SELECT pg_sleep(600)")

    runner = rig.start(world.consumer, wait, grace=0)
    with ThreadPoolExecutor() as threads:
        handling = threads.submit(rig.handle, Message("a"))
        running.wait(60)
        rig.stop(runner)
        assert isinstance(handling.exception(), RunnerStopped)
    assert world.letters() == {}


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


@pytest.fixture(scope="session")
def wire(tmp_path_factory):
    """A relay to PgBouncer. Returns its port, and a function that counts the new round trips."""
    pooler = require_pooler()
    program, port = tmp_path_factory.mktemp("wire") / "wire", os.environ["WIRE_PORT"]
    source = Path(__file__).parents[3] / "test/support/wire.c"
    subprocess.run(["gcc", "-pthread", "-o", program, source], check=True)
    with subprocess.Popen([program, port, pooler, "0"], stdout=subprocess.PIPE) as relay:
        relay.stdout.readline()
        os.set_blocking(relay.stdout.fileno(), False)
        yield port, lambda: (relay.stdout.read() or b"").count(b".")
        relay.kill()


@pytest.mark.parametrize("rig", [name for name in RIGS if "asyncpg" not in name], indirect=True)
def test_the_round_trips_of_a_healthy_message(rig, world, wire, monkeypatch):
    """The claim, the work and COMMIT. An ORM sends BEGIN by itself."""
    monkeypatch.setattr("idem_inbox.runtime.interface.Activities.spawn", lambda *_: None)
    port, round_trips = wire
    rig = type(rig)(rig.edition, host="127.0.0.1", port=port)
    with rig.closing:
        rig.start(world.consumer, recording(rig), publish=nothing)
        counts = []
        for number in range(20):
            rig.handle(Message(number, "x"))
            counts.append(round_trips())
    expected = 4 if isinstance(rig, Sessions | Atomic) else 3
    assert counts[10:] == [expected] * 10  # once the pool has connected
