"""AMQP 1.0, as RabbitMQ's plugin speaks it: a message that was not settled is
delivered again, and has its effect once."""
import json
import os

import pika
from proton import Message
from proton.utils import BlockingConnection

from lib import EXAMPLES, Consumer, Work, equal, finish, register, wait_until

QUEUE = "amqp1"
ADDRESS = "/amq/queue/" + QUEUE
COUNT = 100


def publish(order, body=None, known=True):
    event = {"data": {"order_id": order, "title": "Dune", "copies": 2}}
    channel.basic_publish("", QUEUE, body or json.dumps(event), pika.BasicProperties(
        message_id=f"order-{order}" if known else None))


def dead():
    return work.one(
        "SELECT count(*) FROM idem_attention WHERE consumer = %s AND payload IS NOT NULL")[0]


channel = pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"])).channel()
channel.confirm_delivery()
channel.queue_declare(QUEUE)
work = Work(ADDRESS)
register(ADDRESS)
consumer = Consumer(QUEUE, 1, ["/usr/bin/python3", EXAMPLES + "/python/amqp1.py", ADDRESS])
try:
    for order in (*range(1, COUNT), *range(1, COUNT + 1)):
        publish(order)
    wait_until(lambda: work.done(COUNT), "the last message")
    equal(work.effects(), (COUNT, COUNT), "every effect once")

    before = work.duplicates()
    work.lose([consumer], lambda: publish(COUNT + 1))
    consumer.start()
    publish(COUNT + 2)
    wait_until(lambda: work.done(COUNT + 2), "the next message")
    equal(work.duplicates() - before, 1, "killed between its commit and settling: delivered again")
    equal(work.effects(), (COUNT + 2, COUNT + 2), "and not done again")

    sender = BlockingConnection(os.environ["AMQP1_URL"]).create_sender(ADDRESS)
    text = json.dumps({"data": {"order_id": COUNT + 3, "title": "Dune", "copies": 2}})
    sender.send(Message(id="text", body=text))
    wait_until(lambda: work.done(COUNT + 3), "a text instead of bytes")

    publish(1, '{"data": {}}')
    publish(COUNT + 4, "{")
    publish(COUNT + 4, known=False)
    wait_until(lambda: dead() == 3, "the dead letters")
    equal(work.effects(), (COUNT + 3, COUNT + 3), "other content, no JSON, no id: dead letters, no effect")
finally:
    consumer.kill()
    work.end()
finish()
