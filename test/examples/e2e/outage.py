"""Failed messages come back by themselves, once: each package on RabbitMQ. CONSUMERS selects some.

Of 200 orders, 5 always fail. The service that the handler calls is away for a while, and the
consumer is killed twice.
"""
import json
import os
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pika

from lib import SANDBOX, TOP, Consumer, Work, connect, equal, finish, queues, wait_until

ORDERS = 200
BAD = {7, 50, 51, 120, 200}
ONCE = 40  # fails at first, and succeeds on the schedule
AWAY_AT, KILLED_AT = 60, 160
# By package. More than three tries for each message that it works on at a time.
FAILURES = {"python": 8, "node": 80, "dotnet": 80}
DOTNET = SANDBOX + "/dotnet/Outage/Outage.dll"
COMMANDS = {
    "python": ["/usr/bin/python3", TOP + "/test/examples/e2e/outage/consumer.py"],
    "node": ["node", TOP + "/test/examples/e2e/outage/consumer.js"],
    "dotnet": ["dotnet", DOTNET],
}


class Service(BaseHTTPRequestHandler):
    """Answers 500 for the orders in failing. While it is stopped, connections are refused."""

    failing = set()

    def do_GET(self):
        order = int(self.path[1:])
        self.send_response(500 if order in self.failing else 200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


class Server(ThreadingHTTPServer):
    request_queue_size = 64

    def __init__(self):
        super().__init__(("127.0.0.1", int(os.environ["HTTP_PORT"])), Service)
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def handle_error(self, *_):
        """A killed consumer reads no answer."""

    def stop(self):
        self.shutdown()
        self.server_close()


def publish(queue, first, last):
    with pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"])) as connection:
        channel = connection.channel()
        channel.queue_declare(queue, durable=True)
        for order in range(first, last + 1):
            body = json.dumps({"data": {"order_id": order, "title": "Dune", "copies": 1}})
            channel.basic_publish("", queue, body, pika.BasicProperties(
                message_id=f"order-{order}", headers={"tenant": "shop"}))


def play(name, queue, consumer, work):
    def listed():
        return dict(database.execute(
            "SELECT split_part(message_id::text, '-', 2)::int, state FROM idem_attention"
            " WHERE consumer = %s", (queue,)))

    def has_settled(number):
        return work.effects()[1] + len(listed()) >= number

    server = Server()
    try:
        publish(queue, 1, AWAY_AT)
        wait_until(lambda: has_settled(AWAY_AT), "the first orders", 180)

        server.stop()
        publish(queue, AWAY_AT + 1, KILLED_AT)
        wait_for_failures(name)
        consumer.kill()
        consumer.start()
        wait_for_failures(name)
        equal(set(listed()), {n for n in BAD | {ONCE} if n <= AWAY_AT},
              f"{name}: the outage dead-letters nothing")
        server = Server()
        wait_until(lambda: has_settled(KILLED_AT), "the orders of the outage", 180)

        # Between a commit and its acknowledgement.
        work.lose([consumer], lambda: publish(queue, KILLED_AT + 1, ORDERS))
        consumer.start()
        wait_until(lambda: has_settled(ORDERS), "the last orders", 180)
        wait_until(lambda: queues()[queue] == 0, "an empty queue")

        Service.failing = BAD
        database.execute("SELECT idem_age('11 min')")
        wait_until(lambda: work.done(ONCE), "a retry on the schedule")
        equal((work.effects(), listed()), ((195, 195), dict.fromkeys(BAD, "retrying")),
              f"{name}: with no operator, 195 orders take effect once and 5 are listed")

        database.execute("SELECT idem_age('7 hours')")
        wait_until(lambda: set(listed().values()) == {"parked"}, "the end of the schedule")
        wait_until(lambda: not database.execute(
            "SELECT FROM pg_stat_activity WHERE application_name = %s AND state <> 'idle'",
            (consumer.application(),)).rowcount, "the end of the last try")
        Service.failing = set()
        database.execute("SELECT idem_replay(%s)", (queue,))
        wait_until(lambda: not listed(), "the replay")
        equal(work.effects(), (ORDERS, ORDERS), f"{name}: one idem_replay() brings it to 200")
    finally:
        server.stop()


def tries():
    """Counts insertions of reservations, also those that were rolled back."""
    return database.execute("SELECT last_value FROM tries").fetchone()[0]


def wait_for_failures(name):
    before = tries()
    wait_until(lambda: tries() >= before + FAILURES[name], "failures during the outage")


database = connect()
database.execute("""CREATE SEQUENCE tries;
                    ALTER TABLE reservation ADD try int8 DEFAULT nextval('tries')""")
os.environ["DOWNSTREAM_URL"] = f"http://127.0.0.1:{os.environ['HTTP_PORT']}"
for selected in [each for each in os.environ.get("CONSUMERS", "").split() or COMMANDS
                 if each in COMMANDS]:
    if selected == "dotnet" and not os.path.exists(DOTNET):
        print("# dotnet: skipped, there is no .NET SDK 10")
        continue
    own_queue = "outage-" + selected
    Service.failing = BAD | {ONCE}
    publish(own_queue, 1, 0)
    own_work = Work(own_queue)
    process = Consumer(own_queue, 1, [*COMMANDS[selected], own_queue])
    try:
        play(selected, own_queue, process, own_work)
    finally:
        process.kill()
        own_work.end()
database.execute("ALTER TABLE reservation DROP try; DROP SEQUENCE tries")
finish()
