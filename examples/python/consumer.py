#!/usr/bin/python3
"""A RabbitMQ consumer: AMQP_URL=amqp://... PGHOST=... consumer.py QUEUE"""
import os
import sys

import pika
import psycopg
from idem_inbox import Message
from idem_inbox.psycopg import Inbox

from bookstore import reserve

queue = sys.argv[1]
broker = pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"])).channel()
broker.confirm_delivery()
broker.basic_qos(prefetch_count=20)
inbox = Inbox(psycopg.connect(), queue, fingerprint="json", publish=lambda m: broker.basic_publish(
    "amq.topic", m.destination, m.body or b"", mandatory=True,
    properties=pika.BasicProperties(message_id=m.id, headers=m.headers, delivery_mode=2)))
for delivery, properties, body in broker.consume(queue, inactivity_timeout=1):
    inbox.run_due(reserve(queue))  # retries dead letters, and sweeps
    if delivery:
        message = Message(properties.message_id, body, headers=properties.headers)
        if inbox.process(message, reserve(queue)).verdict == "retry":
            broker.basic_reject(delivery.delivery_tag)
        else:  # a dead letter is kept in the database
            broker.basic_ack(delivery.delivery_tag)
