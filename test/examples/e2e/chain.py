"""Two services in a chain on RabbitMQ, each killed at every point between claim and
acknowledgement, and again while it handles the redelivery.  Every order must be reserved
once and confirmed once.  The services follow docs/sql/outbox.md, one on each edition."""
import collections
import json
import multiprocessing
import os
import signal
import tempfile

import pika
import psycopg

from lib import SANDBOX, TOP, connect, equal, finish, register, wait_until

BEFORE_COMMIT = ["claimed", "worked", "stored"]
AFTER_COMMIT = ["committed", "published one", "published all", "deleted"]
# The kills of one order: a single one, or a second one in the next delivery.
PLANS = [[point] for point in BEFORE_COMMIT + AFTER_COMMIT]
PLANS += [[a, b] for a in ("stored", "committed", "published one") for b in AFTER_COMMIT]
EVENTS = ["first", "second"]


def open_channel():
    parameters = pika.URLParameters(os.environ["AMQP_URL"] + "?heartbeat=0")
    channel = pika.BlockingConnection(parameters).channel()
    channel.confirm_delivery()
    return channel


def publish(channel, queue, message_id, body):
    properties = pika.BasicProperties(message_id=message_id)
    channel.basic_publish("", queue, body, properties, mandatory=True)


class Service:
    """Records each order's first event, and sends two events of its own for it."""

    def __init__(self, name, database, source, destination):
        self.name, self.database = name, database
        self.source, self.destination = source, destination
        self.kills = tempfile.mkdtemp(dir=SANDBOX)

    def consume_all(self, channel):
        """Restarts the service until it has acknowledged everything in its queue."""
        publish(channel, self.source, "stop", "")
        while True:
            # A killed consumer's delivery is back at the head of the queue once it is gone.
            wait_until(lambda: not channel.queue_declare(self.source).method.consumer_count,
                       "a requeue")
            process = multiprocessing.get_context("fork").Process(target=self.run, daemon=True)
            process.start()
            process.join(180)
            if process.exitcode == 0:
                return
            if process.exitcode != -signal.SIGKILL:
                raise RuntimeError(f"{self.name} has failed")

    def reach(self, point, order):
        """Dies if this is the order's next kill that has not happened yet."""
        if order["event"] != "first":
            return
        for number, planned in enumerate(order["plan"]):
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
            outcome, = database.execute("SELECT idem_claim(%s, %s)",
                                        (message_id, self.name)).fetchone()
            if outcome == "claimed" and order["event"] == "first":
                self.work(database, order)
            database.execute("SELECT idem_complete()")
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
        database = psycopg.connect(dbname=self.database, user="app", autocommit=True)
        channel = open_channel()
        channel.basic_qos(prefetch_count=1)
        for delivery, properties, body in channel.consume(self.source):
            if properties.message_id == "stop":
                return
            self.handle(database, channel, properties.message_id, json.loads(body))
            channel.basic_ack(delivery.delivery_tag)

    def query(self, query):
        with connect(dbname=self.database) as database:
            return database.execute(query, [self.name]).fetchall()


def create_database(edition):
    with connect() as server:
        server.execute(f"CREATE DATABASE chain_{edition}")
    with connect(dbname=f"chain_{edition}") as database, \
            open(TOP + "/portable/idem_inbox.sql", encoding="utf-8") as portable, \
            open(TOP + "/test/support/checklist.sql", encoding="utf-8") as checklist:
        scripts = {"portable": portable.read(), "extension": "CREATE EXTENSION idem_inbox"}
        database.execute(scripts[edition])
        database.execute(checklist.read())
        database.execute("CREATE TABLE effect (service text, order_id int)")
    register("reserve", "confirm", dbname=f"chain_{edition}")


def run_chain(first, second):
    placed, reserved, confirmed = names = ["chain.placed", "chain.reserved", "chain.confirmed"]
    services = [Service("reserve", f"chain_{first}", placed, reserved),
                Service("confirm", f"chain_{second}", reserved, confirmed)]
    channel = open_channel()
    for queue in names:
        channel.queue_declare(queue)
    # A single copy of each, so that a loss shows.
    for number, plan in enumerate(PLANS):
        order = {"id": number, "event": "first", "plan": plan}
        publish(channel, placed, f"order-{number}", json.dumps(order))

    for service, edition in zip(services, (first, second), strict=True):
        service.consume_all(channel)
        equal(len(os.listdir(service.kills)), sum(map(len, PLANS)),
              f"{edition}: {service.name} dies at every point")
        equal(service.query("SELECT order_id FROM effect WHERE service = %s ORDER BY 1"),
              [(number,) for number in range(len(PLANS))], f"{edition}: and does each order once")
        equal(service.query("SELECT * FROM idem_unsent_next(%s, 1, '0')"), [],
              f"{edition}: nothing stays unsent")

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
          dict.fromkeys(range(len(PLANS)), EVENTS),
          "each order's events arrive in order, under one id each")
    expected = sum(plan.count("published one") + 2 * plan.count("published all") for plan in PLANS)
    equal(copies, expected, "only a kill between publishing and idem_sent() makes copies")


create_database("extension")
create_database("portable")
run_chain("extension", "portable")
run_chain("portable", "extension")
finish()
