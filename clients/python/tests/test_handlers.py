"""Handlers that read headers, switch tenants, are interrupted or hang."""
import email
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from celery.exceptions import SoftTimeLimitExceeded
from django.http.request import HttpHeaders

from callbacks import nothing, raising, wait_until
from drivers import SQLALCHEMY_2, Async, Psycopg, resolved
from idem_inbox import Message
from idem_inbox.psycopg import Inbox
from servers import EXTENSION, SCHEMA


@pytest.mark.parametrize("headers, found, missing", [
    (HttpHeaders({"HTTP_X_GITHUB_EVENT": "push"}), ["X-GitHub-Event", "x_github_event"], "X"),
    (email.message_from_string("X-Event: push"), ["x-event"], "X"),
    ({"Event": "push"}, ["Event"], "event"),
    ({b"event": "push", 7: "push"}, [b"event", 7], b"Event")])
def test_a_retry_finds_the_same_headers(connection, world, headers, found, missing):
    inbox, seen = Inbox(connection, world.consumer, schema=SCHEMA, attempts=1), []
    inbox.process(Message("a", b"", headers=headers), lambda *_: 1 / 0)
    world.execute("SELECT idem_replay($consumer)")
    inbox.retry_due(lambda _tx, message: seen.append(message.headers))
    [retried] = seen
    assert len(retried) == len(headers)
    assert missing not in retried and retried.get(missing) is None
    for name in found:
        assert name in retried and retried[name] == retried.get(name) == "push"


@pytest.mark.parametrize("is_first", [True, False])
def test_a_handler_in_its_tenant_s_role(call, driver, world, is_first):
    sender, published = driver.inbox(world.consumer), []
    if not is_first:
        call("process", Message("without a tenant"), nothing)

    async def handler(tx, message):
        # Runs at the commit, and fails unless the tenant's role is still in effect.
        await resolved(driver.execute(tx, "INSERT INTO at_commit VALUES (%s)",
                                      "SELECT 1 / (current_user = 'tenant')::int"))
        await resolved(driver.execute(tx, "SET LOCAL ROLE tenant"))
        await resolved(sender.send(tx, message, "out", None))

    async def publish(outgoing):
        published.append(outgoing)

    options = {"publish": publish}
    assert call("process", Message("a"), handler, inbox=options).outcome == "claimed"
    assert call("act", Message("b"), nothing, on_done=handler, inbox=options).outcome == "claimed"
    call("process", Message("c", "x"), raising(KeyError()))
    world.execute("SELECT idem_replay($consumer)")
    assert call("retry_due", handler, inbox=options) == 1
    assert len(published) == 3


def test_a_handler_on_its_tenant_s_search_path(inbox_database):
    def handler(tx, message):
        tx.execute("SET LOCAL search_path = acme")
        inbox.send(tx, message, "out", "")
        return tx.execute("SHOW search_path").fetchone()

    inbox = Inbox(inbox_database, "c")
    results = inbox.process_batch([Message("a"), Message("b")], handler)
    assert [result.value for result in results] == [("acme",)] * 2


@pytest.fixture
def time_limit(world):
    """Raises Celery's error from a signal handler, as its worker does, once a query sleeps."""
    def expire(*_):
        raise SoftTimeLimitExceeded

    def interrupt():
        wait_until(lambda: world.value("SELECT count(*) FROM pg_stat_activity"
                                       " WHERE wait_event = 'PgSleep'"))
        signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)

    previous = signal.signal(signal.SIGUSR1, expire)
    yield threading.Thread(target=interrupt).start
    signal.signal(signal.SIGUSR1, previous)


def test_a_time_limit_during_a_query(call, driver, time_limit):
    if isinstance(driver, Async) or not (isinstance(driver, Psycopg) or SQLALCHEMY_2):
        pytest.skip("signals reach neither a task nor a query of psycopg 2")

    async def slow(tx, _message):
        time_limit()
        driver.execute(tx, "SELECT pg_sleep(600)")

    with pytest.raises(SoftTimeLimitExceeded):
        call("process", Message("a"), slow)
    assert call("process", Message("a"), nothing, inbox={"max_wait": 30}).outcome == "claimed"


@pytest.mark.parametrize("statement", ["SELECT pg_sleep(600)",
                                       "INSERT INTO at_commit VALUES ('SELECT pg_sleep(600)')"])
def test_a_connection_survives_a_time_limit(connection, world, time_limit, statement):
    inbox = Inbox(connection, world.consumer, schema=SCHEMA)
    with pytest.raises(SoftTimeLimitExceeded):
        inbox.process(Message("a"), lambda tx, _: (time_limit(), tx.execute(statement)))
    assert inbox.process(Message("a"), lambda *_: None).outcome == "claimed"


def test_a_hung_letter_stops_neither_sweeps_nor_retries(world, monkeypatch, caplog):
    hanging, released, done = threading.Event(), threading.Event(), []

    def handler(_tx, message):
        if message.id == "hangs":
            hanging.set()
            released.wait(60)
        done.append(message.id)

    driver = Psycopg(EXTENSION)
    inbox = driver.inbox(world.consumer, publish=lambda outgoing: done.append(outgoing.body))
    world.execute("SELECT idem_fail('hangs', $consumer, 'x', 'x'), idem_replay($consumer)")
    with ThreadPoolExecutor() as threads:
        threads.submit(inbox.run_due, handler)
        assert hanging.wait(60)
        world.execute("SELECT idem_claim('a', $consumer), idem_send('out', 'swept'), idem_finish()")
        world.execute("SELECT idem_fail('b', $consumer, 'x', 'x'),"
                      " idem_replay($consumer, ARRAY['b'])")
        monkeypatch.setattr("idem_inbox.inbox.calls.SWEEP_AFTER", 0)
        inbox.run_due(handler, every=0)
        monkeypatch.setattr("idem_inbox.inbox.chore.HUNG_SECONDS", 0)
        inbox.run_due(handler, every=0)
        released.set()
    driver.close()
    assert done == [b"swept", "b", "hangs"]
    assert "retrying has not ended" in caplog.text
