#!/usr/bin/python3
"""A RabbitMQ consumer: AMQP_URL=amqp://... PGHOST=... consumer.py QUEUE"""
import os
import sys

from idem_inbox.rabbitmq import consume

from bookstore import reserve

queue = sys.argv[1]
consume(os.environ["AMQP_URL"], queue, reserve(queue), fingerprint="json")
