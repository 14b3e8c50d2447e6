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

import psycopg
from idem_inbox import Message
from idem_inbox.psycopg import Inbox
from proton import Delivery
from proton.utils import BlockingConnection

from bookstore import report, reserve

SETTLEMENTS = {"ack": Delivery.ACCEPTED, "retry": Delivery.RELEASED, "dead": Delivery.REJECTED}
address = sys.argv[1]
inbox = Inbox(psycopg.connect(), address, fingerprint="json", store_dead=False)
receiver = BlockingConnection(os.environ["AMQP1_URL"]).create_receiver(address)
while True:
    received = receiver.receive(timeout=None)
    try:
        message_id = received.id
    except UnicodeDecodeError:
        message_id = None
    # A body can be any AMQP value.
    body = received.body if isinstance(received.body, bytes | memoryview) else (
        str(received.body).encode())
    result = inbox.process(Message(message_id, body), reserve(address))
    report(result)
    receiver.settle(SETTLEMENTS[result.verdict])
