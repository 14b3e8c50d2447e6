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

from bookstore import report, reserve

SIZE = 50
queue = sys.argv[1]
inbox = Inbox(psycopg.connect(), queue, fingerprint="json", store_dead=False)
broker = pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"])).channel()
broker.basic_qos(prefetch_count=SIZE)
batch: dict[int, Message] = {}  # by delivery tag
for delivery, properties, body in broker.consume(queue, inactivity_timeout=0.1):
    if delivery:
        batch[delivery.delivery_tag] = Message(properties.message_id, body)
        if len(batch) < SIZE:
            continue
    for tag, result in zip(batch, inbox.process_batch(batch.values(), reserve(queue)), strict=True):
        report(result)
        if result.verdict == "ack":
            broker.basic_ack(tag)
        else:
            broker.basic_reject(tag, requeue=result.verdict == "retry")
    batch.clear()
