"""Failed messages come back by themselves, once, with each package's Inbox and no runner.

Of 200 orders, 5 always fail. The service that the handler calls is away for a while, and the
consumer is killed twice.
"""
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
import rabbit
from programs import PYTHON, cases, chosen, dotnet
from settings import HERE, port
from waiting import wait_until
from work import Work, order_body

QUEUE = "outage"
ORDERS = 200
BAD = {7, 50, 51, 120, 200}
ONCE = 40  # fails at first, and succeeds on the schedule
AWAY_AT, KILLED_AT = 60, 160
# By package. More than three tries for each message that it works on at a time.
FAILURES = {"python": 8, "node": 80, "dotnet": 80}
COMMANDS = {
    "python": [PYTHON, HERE / "outage/consumer.py"],
    "node": ["node", HERE / "outage/consumer.js"],
    "dotnet": dotnet("Outage"),
}


class Service:
    """Answers 500 for the orders in failing. While it is stopped, connections are refused."""

    def __init__(self):
        self.failing = BAD | {ONCE}
        self.start()

    def start(self):
        service = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self):
                self.send_response(500 if int(self.path[1:]) in service.failing else 200)
                self.send_header("Content-Length", "0")
                self.end_headers()

            def log_message(self, *_):
                pass

        class Server(ThreadingHTTPServer):
            request_queue_size = 64

            def handle_error(self, *_):
                """A killed consumer reads no answer."""

        self._server = Server(("127.0.0.1", port("HTTP")), Handler)
        threading.Thread(target=self._server.serve_forever, args=(0.02,), daemon=True).start()

    def stop(self):
        self._server.shutdown()
        self._server.server_close()


@pytest.fixture
def service(monkeypatch):
    monkeypatch.setenv("DOWNSTREAM_URL", f"http://127.0.0.1:{port('HTTP')}")
    service = Service()
    yield service
    service.stop()


@pytest.mark.parametrize("package", cases({name: COMMANDS[name] for name in chosen(COMMANDS)}))
def test_an_outage_needs_no_operator_and_a_bug_one_replay(package, database, channel, service,
                                                          start):
    def publish(first, last):
        for order in range(first, last + 1):
            rabbit.publish(channel, QUEUE, f"order-{order}", order_body(order),
                           headers={"tenant": "shop"})

    def listed():
        return dict(database.rows(
            "SELECT split_part(message_id::text, '-', 2)::int, state FROM idem_attention"))

    def await_settled(count):
        wait_until(lambda: work.effects()[1] + len(listed()) >= count,
                   f"{count} orders are processed or listed")

    def await_failures():
        goal = database.value("SELECT last_value FROM tries") + FAILURES[package]
        wait_until(lambda: database.value("SELECT last_value FROM tries") >= goal, "tries fail")

    # It also counts the reservations that are rolled back.
    database.execute("""CREATE SEQUENCE tries;
                        ALTER TABLE reservation ADD try int8 DEFAULT nextval('tries')""")
    channel.queue_declare(QUEUE, durable=True)
    work = Work(QUEUE)
    consumer = start(QUEUE, [*COMMANDS[package], QUEUE])
    publish(1, AWAY_AT)
    await_settled(AWAY_AT)

    service.stop()
    publish(AWAY_AT + 1, KILLED_AT)
    await_failures()
    consumer.kill()
    consumer.start()
    await_failures()
    assert listed().keys() == {order for order in BAD | {ONCE} if order <= AWAY_AT}
    service.start()
    await_settled(KILLED_AT)

    work.lose_acknowledgement([consumer], lambda: publish(KILLED_AT + 1, ORDERS))
    consumer.start()
    await_settled(ORDERS)
    wait_until(lambda: rabbit.queues()[QUEUE] == 0, "the queue is empty")

    service.failing = BAD
    database.execute("SELECT idem_age('11 min')")
    work.await_order(ONCE)
    assert (work.effects(), listed()) == ((195, 195), dict.fromkeys(BAD, "retrying"))

    database.execute("SELECT idem_age('7 hours')")
    wait_until(lambda: set(listed().values()) == {"parked"}, "the schedule has ended")
    wait_until(lambda: not database.rows(
        "SELECT pid FROM pg_stat_activity WHERE application_name = %s AND state <> 'idle'",
        consumer.application), "the last try has ended")
    service.failing = set()
    database.execute("SELECT idem_replay(%s)", [QUEUE])
    wait_until(lambda: not listed(), "the replayed messages are processed")
    assert work.effects() == (ORDERS, ORDERS)
