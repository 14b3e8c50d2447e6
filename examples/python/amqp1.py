#!/usr/bin/python3
"""The same consumer on a broker that speaks AMQP 1.0.

    AMQP1_URL=amqp://USER:PASSWORD@HOST:PORT PGHOST=... amqp1.py ADDRESS

The address, which serves as the consumer's name, is that of a queue, such as
/amq/queue/orders on RabbitMQ 3, or the queue's name on Azure Service Bus.

The broker locks a message for the one who receives it, until that accepts it,
releases it or is gone. In the last two cases it is delivered again.
"""
import os
import sys

import psycopg
from idem_inbox import Message
from idem_inbox.psycopg import Inbox
from proton import Delivery, Timeout
from proton.utils import BlockingConnection

from bookstore import reserve

address = sys.argv[1]
inbox = Inbox(psycopg.connect(), address, schema="inbox", fingerprint="json")
receiver = BlockingConnection(os.environ["AMQP1_URL"]).create_receiver(address)
while True:
    inbox.run_due(reserve(address))
    try:
        received = receiver.receive(timeout=1)
    except Timeout:
        continue
    try:
        message_id = received.id
    except UnicodeDecodeError:
        message_id = None
    # A body can be any AMQP value.
    body = received.body if isinstance(received.body, bytes | memoryview) else (
        str(received.body).encode())
    result = inbox.process(Message(message_id, body), reserve(address))
    receiver.settle(Delivery.RELEASED if result.verdict == "retry" else Delivery.ACCEPTED)
