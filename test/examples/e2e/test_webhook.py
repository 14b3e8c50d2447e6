"""examples/python/webhook.py: an event that was answered with 202 takes effect once."""
import base64
import hmac
import http.client
import os
import subprocess
import time
from contextlib import closing

import pytest
from consumer import drain_inbox
from daemons import await_port
from databases import administer
from runner_checks import check_stop
from settings import EXAMPLES, port
from waiting import TIMEOUT, eventually, wait_until
from work import Work, order_body

SECRET = b"the test's secret"


def post(order, title="Dune", *, body=None, event_id=None, secrets=(SECRET,), timestamp=None):
    """Returns the status."""
    body = order_body(order, title).encode() if body is None else body
    event_id = b"event-%d" % order if event_id is None else event_id
    timestamp = timestamp or b"%d" % time.time()
    signatures = [
        b"v1," + base64.b64encode(hmac.digest(key, event_id + b"." + timestamp + b"." + body,
                                              "sha256")) for key in secrets]
    await_port(port("HTTP"))
    with closing(http.client.HTTPConnection("127.0.0.1", port("HTTP"), timeout=60)) as server:
        server.request("POST", "/events", body, {
            "Webhook-Id": event_id, "Webhook-Timestamp": timestamp,
            "Webhook-Signature": b" ".join(signatures)})
        return server.getresponse().status


def backlog(work):
    """Returns the numbers of messages that wait for a handler, and for an operator."""
    return work.row("""SELECT coalesce(sum(received), 0), coalesce(sum(parked + mismatches), 0)
                       FROM idem_backlog WHERE consumer = %s""")


@pytest.fixture
def work(database):
    return Work("webhook")


@pytest.fixture(autouse=True)
def consumer(work, start, monkeypatch):
    monkeypatch.setenv("PORT", str(port("HTTP")))
    monkeypatch.setenv("WEBHOOK_SECRET", "whsec_" + base64.b64encode(SECRET).decode())
    return start("webhook", [EXAMPLES / "python/webhook.py"])


def test_an_event_is_answered_before_its_handler_ends_and_survives_a_crash(consumer, work):
    work.hold()
    assert post(1) == 202
    work.await_commit()
    assert (post(1), work.done(1)) == (202, 0)

    consumer.kill()
    work.database.end_sessions_of(consumer.application)
    work.release()
    consumer.start()
    drain_inbox([consumer])
    assert work.effects() == (1, 1)
    assert (post(1), backlog(work), work.effects()) == (202, (0, 0), (1, 1))


def test_an_event_needs_one_current_signature(work):
    assert [post(1, secrets=[]), post(1, secrets=[b"another"]), post(1, timestamp=b"1"),
            post(1, timestamp=b"9" * 5000), post(1, timestamp=b"n\xf6w")] == [401] * 5
    assert (backlog(work), work.effects()) == ((0, 0), (0, 0))

    assert post(1, secrets=[b"another", SECRET]) == 202
    work.await_order(1)


def test_it_does_not_start_with_an_empty_secret():
    done = subprocess.run([EXAMPLES / "python/webhook.py"], capture_output=True, text=True,
                          env=os.environ | {"WEBHOOK_SECRET": "whsec_"}, timeout=TIMEOUT)
    assert (done.returncode, done.stderr) == (1, "WEBHOOK_SECRET is empty\n")


def test_bad_events_are_accepted_and_kept_for_an_operator(work):
    post(1)
    work.await_order(1)
    assert [post(1, "Emma"), post(2, body=b"{"), post(3, body=b""), post(4, event_id=b""),
            post(5, event_id=b"\xff")] == [202] * 5
    eventually(lambda: backlog(work), (0, 5))
    assert work.effects() == (1, 1)


def test_the_sender_is_told_to_try_again_while_the_database_is_away(consumer, work, database):
    post(1)
    work.await_order(1)
    administer(f"ALTER DATABASE {database.info.dbname} ALLOW_CONNECTIONS false")
    database.end_sessions_of(consumer.application)
    assert post(2) == 503

    administer(f"ALTER DATABASE {database.info.dbname} ALLOW_CONNECTIONS true")
    wait_until(lambda: post(2) == 202, "the event is accepted")
    work.await_order(2)
    assert work.effects() == (2, 2)


def test_sigterm_lets_the_handler_finish(consumer, work):
    check_stop(consumer, work, 1, post)
