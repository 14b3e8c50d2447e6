#!/usr/bin/python3
"""The same consumer on a broker that speaks AMQP 1.0.

    AMQP1_URL=amqp://USER:PASSWORD@HOST:PORT PGHOST=... amqp1.py ADDRESS

The address, which serves as the consumer's name, is that of a queue, such as
/amq/queue/orders on RabbitMQ 3, or the queue's name on Azure Service Bus.

The broker locks a message for the one who receives it, until that accepts it,
rejects it (for the dead letters) or is gone: then it is delivered again.
"""
import os
import sys
import uuid

import psycopg
from proton import Delivery
from proton.utils import BlockingConnection

from poison import PoisonError, retry, text

address = sys.argv[1]
database = psycopg.connect("", autocommit=True)


def process(message):
    """Claim, work and commit in one statement."""
    message_id = str(message.id) if isinstance(message.id, (int, uuid.UUID)) else text(message.id)
    values = {"id": message_id, "address": address, "body": text(message.body)}
    try:
        database.execute(
            """INSERT INTO reservation
               SELECT %(address)s, (d->>'order_id')::int, d->>'title', (d->>'copies')::int
               FROM (SELECT %(body)s::jsonb->'data') AS message (d)
               WHERE (SELECT idem_claim_strict(%(id)s, %(address)s,
                                               idem_fingerprint(%(body)s::jsonb))) = 'claimed'""",
            values)
    except psycopg.DatabaseError as error:
        if error.sqlstate != "ID001":  # a duplicate
            raise


receiver = BlockingConnection(os.environ["AMQP1_URL"]).create_receiver(address)
while True:
    try:
        retry(process, receiver.receive(timeout=None))
        receiver.settle(Delivery.ACCEPTED)
    except PoisonError:
        receiver.settle(Delivery.REJECTED)
