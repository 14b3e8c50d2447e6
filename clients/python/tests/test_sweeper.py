"""The sweeper when publishing fails, hangs or is killed."""
import contextlib
import multiprocessing
import os
import random
import signal
import threading
import time
from concurrent.futures import Future
from multiprocessing.connection import wait

import psycopg
import pytest

from callbacks import wait_until
from conftest import World
from drivers import Async, resolved
from idem_inbox import InvalidMessage, Message, Position, Properties, UsageError
from idem_inbox.psycopg import Inbox, Relay, send
from manual import example
from servers import EXTENSION, PORTABLE, SCHEMA


def store(connection, world, causes):
    """causes: each incoming message, with the destinations and bodies that it sends."""
    inbox = Inbox(connection, world.consumer, schema=SCHEMA)
    outgoing = {id(cause): messages for cause, messages in causes}
    results = inbox.process_batch([cause for cause, _ in causes], lambda tx, cause: [
        inbox.send(tx, cause, *message) for message in outgoing[id(cause)]])
    assert {result.outcome for result in results} == {"claimed"}


def unsent(world):
    return world.execute("SELECT error FROM idem_outbox JOIN idem_consumer USING (consumer_id)"
                         " WHERE name = $consumer").fetchall()


def sweep(connection, world, publish, **options):
    return Inbox(connection, world.consumer, schema=SCHEMA, publish=publish, **options).sweep(0)


def test_refused_messages_block_no_others(connection, world):
    published = []

    def publish(outgoing):
        assert connection.info.transaction_status.name == "IDLE"
        if outgoing.destination == "gone":
            raise LookupError("no such topic")
        published.append(outgoing.body)

    store(connection, world, [(Message("long"), [("gone", "")] + [("out", "held")] * 120)]
          + [(Message(n), [("gone" if n < 120 else "out", "")]) for n in range(140)])
    with pytest.raises(LookupError):
        sweep(connection, world, publish)
    assert published == [b""] * 20
    assert unsent(world).count(("LookupError: no such topic",)) == 121


def test_a_sweep_publishes_in_its_callers_thread_and_stops_at_a_mistake(connection, world):
    def publish(_outgoing):
        threads.append(threading.current_thread())
        if len(threads) > 1:
            raise UsageError("a mistake")

    threads = []
    store(connection, world, [(Message(n), [("out", "")]) for n in range(4)])
    with pytest.raises(UsageError, match="a mistake"):
        sweep(connection, world, publish)
    assert (threads, len(unsent(world))) == ([threading.current_thread()] * 2, 3)
    assert sweep(connection, world, lambda _: None) >= 2  # the untried ones were given back


def test_a_publish_that_hangs_times_out(call, driver, world):
    sender, released, published = driver.inbox(world.consumer), threading.Event(), []

    async def handler(tx, message):
        await resolved(sender.send(tx, message, "out", message.id))

    async def publish(outgoing):
        if outgoing.body == b"hangs":
            await resolved(driver.sleep(60) if isinstance(driver, Async) else released.wait(60))
        else:
            published.append(outgoing.body)

    call("process_batch", [Message("first"), Message("hangs")], handler)
    with pytest.raises(TimeoutError):
        call("sweep", 0, inbox={"publish": publish, "publish_timeout": 1})
    released.set()
    assert published == [b"first"]
    assert unsent(world) == [("TimeoutError: no confirmation within 1 seconds",)]


def test_messages_are_deleted_during_a_slow_batch(connection, world, monkeypatch):
    monkeypatch.setattr("idem_inbox.inbox.outbox.DELETE_EVERY", 0)
    left = []
    store(connection, world, [(Message(n), [("out", "")]) for n in range(3)])
    sweep(connection, world, lambda _: left.append(len(unsent(world))))
    assert left == [3, 2, 1]


def test_a_batch_is_limited_in_bytes(connection, world):
    def count_leased(_outgoing):
        leased.append(world.value("SELECT count(taken) FROM idem_outbox JOIN idem_consumer"
                                  " USING (consumer_id) WHERE name = $consumer"))

    leased = []
    store(connection, world, [(Message(n), [("out", "x" * 6_000_000)]) for n in range(4)])
    assert sweep(connection, world, count_leased) == 4 and 1 < max(leased) < 4


def test_a_header_that_would_be_mangled_is_refused(connection, world):
    inbox = Inbox(connection, world.consumer, schema=SCHEMA, pause=0)
    result = inbox.process(Message("a"), lambda tx, m: inbox.send(tx, m, "out", "", {"h": {1}}))
    assert result.verdict == "dead" and "JSON or bytes, not set" in str(result.error)


def test_a_future_is_no_confirmation_and_a_sweep_parks_its_message(connection, world):
    store(connection, world, [(Message("a"), [("out", "x")])])
    with pytest.raises(InvalidMessage, match="return nothing"):
        sweep(connection, world, lambda _: Future())
    assert sweep(connection, world, pytest.fail) == 0
    assert world.value("SELECT parked FROM idem_outbox JOIN idem_consumer USING (consumer_id)"
                       " WHERE name = $consumer")


def sweep_until_killed(world, edition, broker, seed):
    chance = random.Random(seed)

    def maybe_die():
        if chance.random() < 0.012:
            os.kill(os.getpid(), signal.SIGKILL)

    def publish(outgoing):
        maybe_die()
        time.sleep(chance.random() / 500)
        if chance.random() < 0.01:
            raise ConnectionError
        os.write(broker, outgoing.body + b"\n")
        maybe_die()

    with contextlib.suppress(ConnectionError):
        Inbox(psycopg.connect(dbname=edition, user="app"), world.consumer, schema=SCHEMA,
              publish=publish).sweep(1e-6)


@pytest.mark.parametrize("edition", [EXTENSION, PORTABLE])
def test_two_sweepers_killed_at_random_keep_the_order(edition, tmp_path):
    world = World(edition)
    with world.other, psycopg.connect(dbname=edition, user="app") as connection:
        store(connection, world, [
            each for n in range(15) for each in [
                (Message(n), [("out", f"claim{n} {i}") for i in range(6)]),
                *[(Position(name, n, n - 1 if n else None),
                   [("out", f"{name} {2 * n + i}") for i in range(2)]) for name in "st"]]])
        expected = {f"claim{n}": list(range(6)) for n in range(15)} | {
            name: list(range(30)) for name in "st"}

        broker = os.open(tmp_path / "broker", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
        sweepers, exits = [], []
        for seed in range(300):
            if len(sweepers) == 2:
                ended = wait([each.sentinel for each in sweepers])[0]
                [sweeper] = [each for each in sweepers if each.sentinel == ended]
                sweepers.remove(sweeper)
                sweeper.join()
                exits.append(sweeper.exitcode)
                if not unsent(world):
                    break
                if sweeper.exitcode == 0:  # what is left waits for a lease or a delay
                    world.execute("SELECT idem_age('2 min')")
            sweepers.append(multiprocessing.get_context("fork").Process(
                target=sweep_until_killed, args=(world, edition, broker, seed)))
            sweepers[-1].start()
        for sweeper in sweepers:
            sweeper.join()
        os.close(broker)
        assert unsent(world) == [] and set(exits) <= {0, -signal.SIGKILL}
        assert -signal.SIGKILL in exits

    arrived = {}
    # The receiver's inbox drops the copies.
    for line in dict.fromkeys(tmp_path.joinpath("broker").read_text().splitlines()):
        name, number = line.split()
        arrived.setdefault(name, []).append(int(number))
    assert arrived == expected


def test_neither_a_duplicate_nor_a_sweep_publishes_an_effect(connection, world):
    with connection.transaction():
        send(connection, world.consumer, "charge", "", schema=SCHEMA,
             properties=Properties(is_effect=True))
    world.execute("""SELECT idem_claim('a', $consumer); SELECT idem_send('before', '');
                     SELECT idem_send('charge', '', '{"$idem_send": {"idempotency_key": "k"}}');
                     SELECT idem_send('behind', ''); SELECT idem_finish()""")
    published = []
    inbox = Inbox(connection, world.consumer, schema=SCHEMA, publish=published.append)
    assert (inbox.process(Message("a"), print).verdict, inbox.sweep(0)) == ("ack", 0)
    assert ([each.destination for each in published], len(unsent(world))) == (["before"], 3)


def test_a_sweep_ends_although_a_failing_message_is_due_again(connection, world):
    def refuse_one(outgoing):
        tried.append(outgoing.destination)
        if outgoing.destination == "gone":
            raise LookupError
        time.sleep(0.05)

    tried = []
    world.hurry()
    store(connection, world, [(Message("a"), [("gone", "")]), (Message("b"), [("out", "")] * 3)])
    with pytest.raises(LookupError):
        sweep(connection, world, refuse_one, publish_timeout=600)
    assert sorted(tried) == ["gone", "out", "out", "out"]


def test_the_manuals_steps_for_sql_leave_an_effect_to_a_relay(inbox_database):
    database, charged = inbox_database, []
    with database.transaction():
        database.execute("SELECT idem_claim('order-1042', 'inventory')")
        database.execute("SELECT idem_send_text('placed', '')")
        database.execute("SELECT idem_send_text('charge', '10', %s)",
                         ['{"$idem_send": {"idempotency_key": "k"}}'])
        database.execute("SELECT idem_send_text('paid', ''), idem_complete()")
    listing = example("docs/sql/outbox.md", "ready").replace("inbox.", "").replace("\\gset", "")
    [(event, destination, *_)] = database.execute(listing)
    assert destination == "placed"
    database.execute("SELECT idem_sent(%s)", [[event]])
    with Relay(f"dbname={database.info.dbname}", "inventory", effects={"charge": charged.append}):
        wait_until(lambda: database.execute("TABLE idem_outbox").rowcount == 1)
    assert [each.idempotency_key for each in charged] == ["k"]
    assert [destination for _, destination, *_ in database.execute(listing)] == ["paid"]
