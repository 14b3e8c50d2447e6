"""What does not depend on the runner's driver: starting, outages and limits."""
import contextlib
import hashlib
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import psycopg
import psycopg_pool
import pytest
import sqlalchemy.orm

from callbacks import nothing, wait_until
from idem_inbox import Message, UsageError
from idem_inbox.messages import events
from idem_inbox.psycopg import Runner
from runners import Sessions
from servers import APP, EXTENSION


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    monkeypatch.setattr("idem_inbox.runner.lifecycle.POLL_SECONDS", 0.02)
    monkeypatch.setattr("idem_inbox.database.transactions.LONGEST_PAUSE", 0.02)


@pytest.fixture
def threads():
    """Not a block in the test, which would wait for ever for a runner that is still running."""
    with ThreadPoolExecutor(60) as made:
        yield made


@pytest.fixture
def unstarted(threads):
    with contextlib.ExitStack() as stopping:
        def make(*arguments):
            stopping.callback((runner := Runner(*arguments)).stop)
            return runner
        yield make


def insert(tx, message):
    tx.execute("INSERT INTO effect VALUES (%s)", [message.id])


def logged(caplog, text):
    return [each for each in caplog.records if text in each.getMessage()]


def most_repeats(runner):
    return max((each.repeats for each in list(runner._lifecycle.log._causes.values())), default=0)


def test_what_would_starve_is_refused(connection):
    def pool(size):
        return psycopg_pool.ConnectionPool(min_size=size, open=False)

    assert [Runner(each, "c", insert).slots for each in ("", pool(4), pool(30))] == [10, 3, 10]
    for database, handler, slots in [(connection, insert, None), (pool(1), insert, None),
                                     (pool(4), insert, 4), ("", nothing, None), ("", None, None),
                                     ("", lambda _message: None, None)]:
        with pytest.raises(UsageError):
            Runner(database, "c", handler, slots=slots)
    for options in ({"slots": 0}, {"time_limit": 0}, {"grace": float("nan")}):
        with pytest.raises(ValueError):
            Runner("", "c", insert, **options)
    with pytest.raises(UsageError, match="start"):
        Runner("", "c", insert).handle(Message("a"))


def test_starting_waits_until_a_claim_would_work(world, threads, unstarted, caplog):
    world.execute("SELECT idem_register($consumer, owner => 'postgres')")
    runner = unstarted(APP, world.consumer, insert)
    starting = threads.submit(runner.start)
    wait_until(lambda: most_repeats(runner) > 2)
    assert "permission denied for consumer" in caplog.messages[0] and not starting.done()
    assert len(logged(caplog, "permission denied")) == 1
    world.execute("SELECT idem_register($consumer, owner => 'app')")
    starting.result(60)
    assert world.value("SELECT (SELECT count(*) FROM idem_failing WHERE consumer = $consumer)"
                       " + (SELECT count(*) FROM idem_inbox WHERE consumer = $consumer)") == 0


def test_deliveries_are_kept_while_the_database_is_away(inbox_database, world, threads, caplog):
    def allow(is_allowed):
        world.execute(f"ALTER DATABASE {inbox_database.info.dbname} ALLOW_CONNECTIONS {is_allowed}")

    def is_away():
        inbox_database.execute("SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity"
                               " WHERE datname = current_database() AND pid <> pg_backend_pid()")
        return logged(caplog, "not currently accepting")

    inbox_database.execute("CREATE TABLE effect (body text)")
    with Runner(inbox_database.info.dsn, "c", insert) as runner:
        allow(False)
        wait_until(is_away)
        with pytest.raises(psycopg.OperationalError):
            runner.receive(Message("webhook"))
        handlings = [threads.submit(runner.handle, Message(n, redelivered=n % 2))
                     for n in range(20)]
        wait_until(lambda: most_repeats(runner) > 40)
        assert not any(each.done() for each in handlings)
        allow(True)
        assert [each.result(60) for each in handlings] == [None] * 20
        wait_until(lambda: inbox_database.execute("TABLE effect").rowcount == 20)
    assert inbox_database.execute("TABLE idem_attention").fetchall() == []


def test_a_body_too_large_for_jsonb_is_compared_as_bytes(world):
    body = b"1" * 2 ** 28
    with Runner(APP, world.consumer, insert, fingerprint="json") as runner:
        runner.handle(Message("huge", body))
    stored = world.value("SELECT fingerprint FROM idem_status('huge', $consumer)")
    assert stored == hashlib.sha256(body).digest()[:16]


def test_optimistic_locking_repeats_the_transaction(world):
    errors = [sqlalchemy.orm.exc.StaleDataError()] * 3

    async def handler(_tx, _message):
        if errors:
            raise errors.pop()

    rig = Sessions(EXTENSION)
    with rig.closing:
        rig.start(world.consumer, handler)
        rig.handle(Message("a"))
    assert (errors, world.letters()) == ([], {})


def test_a_repeated_cause_is_logged_once_and_then_counted(caplog, monkeypatch):
    def at(seconds):
        monkeypatch.setattr(events, "time", SimpleNamespace(monotonic=lambda: seconds))
        causes.flush()

    causes = events.CauseLog("c")
    for seconds in (0, 1, 59, 60, 200, 300):
        at(seconds)
        if seconds != 200:
            causes.report(events.Event.PARKED, KeyError(seconds), Message(f"\n{seconds}"))
    assert caplog.messages == [
        r"consumer 'c': message '\n0' was parked (KeyError: 0)",
        r"consumer 'c': 2 more like this: message '\n59' was parked (KeyError: 59)",
        r"consumer 'c': 1 more like this: message '\n60' was parked (KeyError: 60)",
        r"consumer 'c': message '\n300' was parked (KeyError: 300)"]
    for number in range(1000):
        causes.report(events.Event.PARKED, type(f"Error{number}", (Exception,), {})())
    assert len(causes._causes) == events.MOST_CAUSES + 1


def test_a_prepared_claim_is_sent_with_begin(world, monkeypatch, tmp_path):
    """This depends on psycopg's private members, so a new release of it may fail here."""
    monkeypatch.setattr("idem_inbox.database.transactions.SETTINGS_SECONDS", 600)
    monkeypatch.setattr("idem_inbox.runtime.interface.Activities.spawn", lambda *_: None)
    used, path = [], tmp_path / "trace"
    with Runner(APP, world.consumer, lambda tx, _: used.append(tx.pgconn)) as runner:
        for number in range(10):
            runner.handle(Message(number, "x"))
        with path.open("w") as trace:
            used[-1].trace(trace.fileno())
            runner.handle(Message("traced", "x"))
            used[-1].untrace()
    assert path.read_text().count("ReadyForQuery") == 3 and "idem_claim(" not in path.read_text()
