#!/usr/bin/python3
"""A RabbitMQ consumer: AMQP_URL=amqp://... PGHOST=... consumer.py QUEUE"""
import os
import sys

import pika
import psycopg
from idem_inbox import Message
from idem_inbox.psycopg import Inbox

from bookstore import report, reserve

queue = sys.argv[1]
# Rejected messages go to the queue's dead-letter exchange.
inbox = Inbox(psycopg.connect(), queue, fingerprint="json", store_dead=False)
broker = pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"])).channel()
broker.basic_qos(prefetch_count=20)
for delivery, properties, body in broker.consume(queue):
    result = inbox.process(Message(properties.message_id, body), reserve(queue))
    report(result)
    if result.verdict == "ack":
        broker.basic_ack(delivery.delivery_tag)
    else:
        broker.basic_reject(delivery.delivery_tag, requeue=result.verdict == "retry")
