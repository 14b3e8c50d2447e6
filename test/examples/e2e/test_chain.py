"""Two services in a chain on RabbitMQ, each killed at every point between claim and
acknowledgement, and again while it handles the redelivery.  Every order must be reserved
once and confirmed once.  The services follow docs/sql/outbox.md, one on each edition."""
import collections
import json
import multiprocessing
import os
import signal

import pytest
import rabbit
from databases import connect, register
from waiting import TIMEOUT, wait_until

BEFORE_COMMIT = ["claimed", "worked", "stored"]
AFTER_COMMIT = ["committed", "published one", "published all", "deleted"]
# The kills of one order: a single one, or a second one in the next delivery.
PLANS = [[point] for point in BEFORE_COMMIT + AFTER_COMMIT]
PLANS += [[a, b] for a in ("stored", "committed", "published one") for b in AFTER_COMMIT]
EVENTS = ["first", "second"]


class Service:
    """Records each order's first event, and sends two events of its own for it."""

    def __init__(self, name, database, source, destination, directory):
        self.name, self.database = name, database
        self.source, self.destination = source, destination
        self.kills = directory / name  # has an entry for each kill so far
        self.kills.mkdir()
        register(name)
        database.execute("CREATE TABLE effect (order_id int)")

    def consume_all(self, channel):
        """Restarts the service until it has acknowledged everything in its queue."""
        rabbit.publish(channel, self.source, "stop", "")
        while True:
            # A killed consumer's delivery is back at the head of the queue once it is gone.
            wait_until(lambda: not channel.queue_declare(self.source).method.consumer_count,
                       "the delivery is requeued")
            process = multiprocessing.get_context("fork").Process(target=self.run, daemon=True)
            process.start()
            process.join(TIMEOUT)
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
        database.execute("INSERT INTO effect VALUES (%s)", [order["id"]])
        self.reach("worked", order)
        for event in EVENTS:
            database.execute("SELECT idem_send(%s, %s)",
                             (self.destination, json.dumps(dict(order, event=event)).encode()))
        self.reach("stored", order)

    def handle(self, database, channel, message_id, order):
        with database.transaction():
            outcome, = database.execute("SELECT idem_claim(%s, %s)",
                                        (message_id, self.name)).fetchone()
            if outcome == "claimed":
                if order["event"] == "first":
                    self.work(database, order)
                database.execute("SELECT idem_complete()")
        self.reach("committed", order)
        unsent = database.execute("SELECT id, destination, body FROM idem_unsent_ready(%s, %s)",
                                  (message_id, self.name)).fetchall()
        for outgoing_id, destination, body in unsent:
            rabbit.publish(channel, destination, str(outgoing_id), body)
            self.reach("published one", order)
        self.reach("published all", order)
        database.execute("SELECT idem_sent(%s)", [[row[0] for row in unsent]])
        self.reach("deleted", order)

    def run(self):
        database = connect(dbname=self.database.info.dbname, user="app")
        channel = rabbit.open_channel()
        channel.basic_qos(prefetch_count=1)
        for delivery, properties, body in channel.consume(self.source):
            if properties.message_id == "stop":
                return
            self.handle(database, channel, properties.message_id, json.loads(body))
            channel.basic_ack(delivery.delivery_tag)


@pytest.mark.parametrize("editions", [("extension", "portable"), ("portable", "extension")],
                         ids="-".join)
def test_each_order_is_reserved_once_and_confirmed_once(editions, create_database, channel,
                                                        directory):
    for queue in ("placed", "reserved", "confirmed"):
        channel.queue_declare(queue)
    # A single copy of each, so that a loss shows.
    for number, plan in enumerate(PLANS):
        order = {"id": number, "event": "first", "plan": plan}
        rabbit.publish(channel, "placed", f"order-{number}", json.dumps(order))

    for service in (
            Service("reserve", create_database(editions[0]), "placed", "reserved", directory),
            Service("confirm", create_database(editions[1]), "reserved", "confirmed", directory)):
        service.consume_all(channel)
        assert len(os.listdir(service.kills)) == sum(map(len, PLANS))
        assert service.database.rows("SELECT order_id FROM effect ORDER BY 1") == [
            (number,) for number in range(len(PLANS))]
        assert service.database.rows("SELECT * FROM idem_unsent_take(%s, 1, '0')",
                                     service.name) == []

    # Each order's events arrive in order, under one id each.
    received = collections.defaultdict(dict)
    copies = 0
    for properties, body in rabbit.take_all(channel, "confirmed"):
        order = json.loads(body)
        copies += properties.message_id in received[order["id"]]
        received[order["id"]][properties.message_id] = order["event"]
    assert {number: list(events.values()) for number, events in received.items()} == dict.fromkeys(
        range(len(PLANS)), EVENTS)
    # Only a kill between publishing and idem_sent() makes copies.
    assert copies == sum(plan.count("published one") + 2 * plan.count("published all")
                         for plan in PLANS)
