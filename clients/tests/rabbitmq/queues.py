"""A queue on the broker, and what its consumer has done in the database."""
import json
import subprocess
import uuid
from collections import defaultdict
from contextlib import contextmanager

import pika
import psycopg
from services import PORT
from waiting import TIMEOUT, wait_until

QUORUM = {"x-queue-type": "quorum", "x-delivery-limit": 3}

database = psycopg.connect(autocommit=True)
broker = pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", PORT, heartbeat=0))
channel = broker.channel()
channel.confirm_delivery()


def column(query, *values):
    return [row[0] for row in database.execute(query, values)]


def rabbitmqctl(*arguments):
    subprocess.run(["rabbitmqctl", "-q", *arguments], check=True)


class Queue:
    """It is also bound to amq.topic, for the routing keys NAME.*."""

    def __init__(self, arguments=None):
        self.name = uuid.uuid4().hex
        channel.queue_declare(self.name, durable=True, arguments=arguments)
        channel.queue_bind(self.name, "amq.topic", f"{self.name}.*")

    def put(self, message_id, job=None, **properties):
        channel.basic_publish("amq.topic", f"{self.name}.paid", json.dumps(job or {}),
                              pika.BasicProperties(message_id=message_id, **properties))

    def take(self):
        """Returns the next delivery's method, properties and body."""
        delivery = next(channel.consume(self.name, auto_ack=True, inactivity_timeout=TIMEOUT))
        channel.cancel()
        assert delivery[0], "nothing was published"
        return delivery

    def length(self):
        return channel.queue_declare(self.name, passive=True).method.message_count

    def drain(self):
        """Returns the ids of all its messages."""
        ids = []
        while (delivery := channel.basic_get(self.name, auto_ack=True))[0]:
            ids.append(delivery[1].message_id)
        return ids

    def done(self):
        return column("SELECT id FROM done WHERE queue = %s ORDER BY place", self.name)

    def properties_of(self, message_id):
        wait_until(lambda: message_id in self.done())
        return column("SELECT properties FROM done WHERE queue = %s AND id = %s",
                      self.name, message_id)[0]

    def unsent(self, expression):
        """Returns its value for each outgoing message, by the incoming one's id."""
        return dict(database.execute(
            f"SELECT message_id, {expression} FROM idem_outbox"
            " JOIN idem_consumer USING (consumer_id) WHERE name = %s", [self.name]).fetchall())

    @contextmanager
    def gate(self):
        """Yields a job whose handler waits until the block ends."""
        column("SELECT pg_advisory_lock(hashtext(%s))", self.name)
        try:
            yield {"gate": self.name}
        finally:
            column("SELECT pg_advisory_unlock_all()")

    @contextmanager
    def unavailable(self):
        """For a quorum queue, which confirms nothing until the block ends."""
        rabbitmqctl("eval", f"sys:suspend('%2F_{self.name}').")
        try:
            yield
        finally:
            rabbitmqctl("eval", f"sys:resume('%2F_{self.name}').")

    def at_gate(self):
        return len(column("SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND NOT granted"
                          " AND objid = hashtext(%s)::oid", self.name))


def enqueue(queue, body="", key=None, destination=None, headers=None):
    return column("SELECT idem_enqueue_text(%s, %s, %s, %s::jsonb, %s)::text", queue.name,
                  destination or queue.name, body, json.dumps(headers or {}), key)[0]


def first_arrivals(queue):
    bodies = defaultdict(dict)
    while (delivery := channel.basic_get(queue.name, auto_ack=True))[0]:
        _, properties, body = delivery
        bodies[properties.headers["idem-ordering-key"]].setdefault(properties.message_id, int(body))
    return {key: list(by_id.values()) for key, by_id in bodies.items()}
