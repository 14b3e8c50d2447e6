#!/usr/bin/python3
"""Processes what RabbitMQ has delivered, up to 50 messages, with one commit.

    AMQP_URL=amqp://... PGHOST=... batch.py QUEUE
"""
import os
import sys

import pika
import psycopg
from idem_inbox import Message
from idem_inbox.psycopg import Inbox

from bookstore import reserve

SIZE = 50
queue = sys.argv[1]
inbox = Inbox(psycopg.connect(), queue, schema="inbox", fingerprint="json")
broker = pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"])).channel()
broker.basic_qos(prefetch_count=SIZE)
batch: dict[int, Message] = {}  # by delivery tag
for delivery, properties, body in broker.consume(queue, inactivity_timeout=0.1):
    inbox.run_due(reserve(queue))
    if delivery:
        batch[delivery.delivery_tag] = Message(properties.message_id, body,
                                               headers=properties.headers)
        if len(batch) < SIZE:
            continue
    for tag, result in zip(batch, inbox.process_batch(batch.values(), reserve(queue)), strict=True):
        if result.verdict == "retry":
            broker.basic_reject(tag)
        else:
            broker.basic_ack(tag)
    batch.clear()
