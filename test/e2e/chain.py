"""Two services in a chain on RabbitMQ, each killed at every point between claim and
acknowledgement, and again while it handles the redelivery.  Every order must be reserved
once and confirmed once.  The services follow docs/sending.md, one on each edition."""
import collections
import json
import multiprocessing
import os
import signal
import tempfile

import pika
import psycopg

from lib import SANDBOX, TOP, connect, equal, finish, queues, wait_until

BEFORE_COMMIT = ["claimed", "worked", "stored"]
AFTER_COMMIT = ["committed", "published one", "published all", "deleted"]
# The kills of one order: a single one, or a second one in the next delivery.
PLANS = [[point] for point in BEFORE_COMMIT + AFTER_COMMIT] + [
    [first, second] for first in ("stored", "committed", "published one") for second in AFTER_COMMIT]
EVENTS = ["first", "second"]


def open_channel():
    channel = pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"])).channel()
    channel.confirm_delivery()
    return channel


def publish(channel, queue, message_id, body):
    channel.basic_publish("", queue, body, pika.BasicProperties(message_id=message_id), mandatory=True)


class Service:
    """Records each order's first event, and sends two events of its own for it."""

    def __init__(self, name, database, source, destination):
        self.name, self.database, self.source, self.destination = name, database, source, destination
        self.kills = tempfile.mkdtemp(dir=SANDBOX)
        self.process = None

    def revive(self):
        if self.process and self.process.exitcode not in (None, -signal.SIGKILL):
            raise RuntimeError(f"{self.name} has failed")
        if not self.process or self.process.exitcode is not None:
            self.process = multiprocessing.get_context("fork").Process(target=self.run, daemon=True)
            self.process.start()

    def reach(self, point, order):
        """Dies if this is the order's next kill that has not happened yet."""
        if order["event"] != "first":
            return
        for number, planned in enumerate(order["plans"].get(self.name, [])):
            mark = f"{self.kills}/{order['id']}.{number}"
            if not os.path.exists(mark):
                if planned == point:
                    os.mkdir(mark)
                    os.kill(os.getpid(), signal.SIGKILL)
                return

    def work(self, database, order):
        self.reach("claimed", order)
        database.execute("INSERT INTO effect VALUES (%s, %s)", (self.name, order["id"]))
        self.reach("worked", order)
        for event in EVENTS:
            database.execute("SELECT idem_send(%s, %s)",
                             (self.destination, json.dumps(dict(order, event=event)).encode()))
        self.reach("stored", order)

    def handle(self, database, channel, message_id, order):
        with database.transaction():
            outcome, = database.execute("SELECT idem_claim(%s, %s)", (message_id, self.name)).fetchone()
            if outcome == "claimed" and order["event"] == "first":
                self.work(database, order)
        self.reach("committed", order)
        unsent = database.execute("SELECT id, destination, body FROM idem_unsent(%s, %s)",
                                  (message_id, self.name)).fetchall()
        for outgoing_id, destination, body in unsent:
            publish(channel, destination, str(outgoing_id), body)
            self.reach("published one", order)
        self.reach("published all", order)
        database.execute("SELECT idem_sent(%s)", [[row[0] for row in unsent]])
        self.reach("deleted", order)

    def run(self):
        database = psycopg.connect(dbname=self.database, autocommit=True, options="-c idem_inbox.lone_claim=off")
        channel = open_channel()
        channel.basic_qos(prefetch_count=1)
        for delivery, properties, body in channel.consume(self.source):
            self.handle(database, channel, properties.message_id, json.loads(body))
            channel.basic_ack(delivery.delivery_tag)

    def query(self, query):
        with connect(dbname=self.database) as database:
            return database.execute(query, [self.name]).fetchall()


def create_database(edition):
    with connect() as server:
        server.execute(f"CREATE DATABASE chain_{edition}")
    with connect(dbname=f"chain_{edition}") as database, \
            open(TOP + "/portable/idem_inbox.sql", encoding="utf-8") as portable:
        database.execute(portable.read() if edition == "portable" else "CREATE EXTENSION idem_inbox")
        database.execute("CREATE TABLE effect (service text, order_id int)")


def drain(service, services):
    """Waits until the service has acknowledged everything in its queue."""
    def has_worked():
        for each in services:
            each.revive()
        return len(os.listdir(service.kills)) == 2 * sum(map(len, PLANS))

    wait_until(has_worked, f"every kill of {service.name}", 180)
    wait_until(lambda: has_worked() and queues()[service.source] == 0, f"{service.source} to be empty", 180)


def run_chain(first, second):
    placed, reserved, confirmed = names = [f"chain.{first}.{n}" for n in ("placed", "reserved", "confirmed")]
    services = [Service("reserve", f"chain_{first}", placed, reserved),
                Service("confirm", f"chain_{second}", reserved, confirmed)]
    orders = [{"reserve": plan} for plan in PLANS] + [{"confirm": plan} for plan in PLANS]
    orders += [{"reserve": plan, "confirm": plan} for plan in PLANS]
    channel = open_channel()
    for queue in names:
        channel.queue_declare(queue)
    # A single copy of each, so that a loss shows.
    for number, plans in enumerate(orders):
        publish(channel, placed, f"order-{number}", json.dumps({"id": number, "event": "first", "plans": plans}))
    channel.connection.close()

    for service in services:
        drain(service, services)
    for service, edition in zip(services, (first, second)):
        service.process.kill()
        equal(service.query("SELECT order_id FROM effect WHERE service = %s ORDER BY 1"),
              [(number,) for number in range(len(orders))],
              f"{edition}: killed {len(os.listdir(service.kills))} times, {service.name} does each order once")
        equal(service.query("SELECT * FROM idem_unsent_next(%s, 1, '0')"), [], f"{edition}: nothing stays unsent")

    channel = open_channel()
    received = collections.defaultdict(dict)
    copies = 0
    while (message := channel.basic_get(confirmed, auto_ack=True))[0]:
        order = json.loads(message[2])
        copies += message[1].message_id in received[order["id"]]
        received[order["id"]][message[1].message_id] = order["event"]
    for queue in names:
        channel.queue_delete(queue)
    channel.connection.close()
    equal({number: list(events.values()) for number, events in received.items()},
          dict.fromkeys(range(len(orders)), EVENTS), "each order's events arrive in order, under one id each")
    equal(copies, 2 * sum(plan.count("published one") + 2 * plan.count("published all") for plan in PLANS),
          "only a kill between publishing and idem_sent() makes copies")


create_database("extension")
create_database("portable")
run_chain("extension", "portable")
run_chain("portable", "extension")
finish()
