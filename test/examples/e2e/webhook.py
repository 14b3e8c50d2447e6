"""examples/python/webhook.py: an event that was answered with 202 takes effect once."""
import base64
import contextlib
import hmac
import http.client
import json
import os
import time

from brokers import wait_for_port
from lib import (EXAMPLES, Consumer, Work, connect, create_database, drain_inbox, equal, finish,
                 wait_until)
from runner_checks import check_stop

SECRET = b"the test's secret"


def post(order, title="Dune", *, body=None, event_id=None, secrets=(SECRET,), timestamp=None):
    """Returns the status."""
    if body is None:
        body = json.dumps({"data": {"order_id": order, "title": title, "copies": 2}}).encode()
    event_id = b"event-%d" % order if event_id is None else event_id
    timestamp = timestamp or b"%d" % time.time()
    signatures = [
        b"v1," + base64.b64encode(hmac.digest(key, event_id + b"." + timestamp + b"." + body,
                                              "sha256")) for key in secrets]
    port = wait_for_port("PORT")
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as server:
        server.request("POST", "/events", body, {
            "Webhook-Id": event_id, "Webhook-Timestamp": timestamp,
            "Webhook-Signature": b" ".join(signatures)})
        return server.getresponse().status


def backlog():
    return work.one("""SELECT coalesce(sum(received), 0), coalesce(sum(parked + mismatches), 0)
                       FROM idem_backlog WHERE consumer = %s""")


def end_sessions():
    work.database.execute("SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity"
                          " WHERE application_name = %s", [consumer.application()])


administrator = connect()
create_database("webhook")
os.environ.update(PGDATABASE="webhook", PORT=os.environ["HTTP_PORT"],
                  WEBHOOK_SECRET="whsec_" + base64.b64encode(SECRET).decode())
work = Work("webhook")
consumer = Consumer("webhook", 1, [EXAMPLES + "/python/webhook.py"])
try:
    work.hold()
    first = post(1)
    work.wait()
    equal((first, post(1), work.done(1)), (202, 202, 0), "it answers before the handler has ended")
    consumer.kill()
    end_sessions()
    work.release()
    consumer.start()
    drain_inbox([consumer])
    equal(work.effects(), (1, 1), "an event survives a crash without being sent again")
    equal((post(1), backlog(), work.effects()), (202, (0, 0), (1, 1)), "a later copy is dropped")

    equal([post(2, secrets=[]), post(2, secrets=[b"another"]), post(2, timestamp=b"1"),
           post(2, timestamp=b"9" * 5000), post(2, timestamp=b"n\xf6w")], [401] * 5,
          "a missing, wrong or outdated signature is refused")
    equal((backlog(), work.effects()), ((0, 0), (1, 1)), "and nothing is stored")
    equal(post(2, secrets=[b"another", SECRET]), 202, "one of several signatures is enough")

    equal([post(1, "Emma"), post(3, body=b"{"), post(4, body=b""), post(5, event_id=b""),
           post(6, event_id=b"\xff")], [202] * 5,
          "other content, no JSON, no body, no id and a binary id are accepted")
    wait_until(lambda: backlog() == (0, 5), "the dead letters")
    equal(work.effects(), (2, 2), "and kept for an operator")

    administrator.execute("ALTER DATABASE webhook ALLOW_CONNECTIONS false")
    end_sessions()
    equal(post(7), 503, "while the database is away, the sender is told to try again")
    administrator.execute("ALTER DATABASE webhook ALLOW_CONNECTIONS true")
    wait_until(lambda: post(7) == 202, "the end of the outage")
    wait_until(lambda: work.done(7), "the event that was sent again")

    check_stop(consumer, work, 8, post)
    equal(work.effects(), (4, 4), "every effect once")
finally:
    consumer.kill()
finish()
