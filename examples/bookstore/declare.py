#!/usr/bin/python3
"""Declares the bookstore's exchange and queues: AMQP_URL=amqp://... declare.py"""
import os

import pika

with pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"])) as broker:
    channel = broker.channel()
    channel.exchange_declare("bookstore", "topic", durable=True)
    for queue, pattern in [("stock", "order.*"), ("mail", "stock.reserved")]:
        channel.queue_declare(queue, durable=True, arguments={"x-queue-type": "quorum"})
        channel.queue_bind(queue, "bookstore", pattern)
