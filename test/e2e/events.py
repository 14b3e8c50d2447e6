"""examples/node/events.js: several message types under one consumer."""
import json
import os

import pika

from lib import EXAMPLES, Consumer, Work, equal, finish, wait_until

QUEUE = "events"


def publish(kind, order, body=None):
    event = {"type": kind, "data": {"order_id": order, "title": "Dune", "copies": 2}}
    channel.basic_publish("", QUEUE, body or json.dumps(event),
                          pika.BasicProperties(message_id=f"{kind}-{order}"))


def listed():
    return dict(work.database.execute(
        "SELECT message_id::text, state FROM idem_attention WHERE consumer = %s", [QUEUE]))


channel = pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"])).channel()
channel.queue_declare(QUEUE)
work = Work(QUEUE)
consumer = Consumer(QUEUE, 1, ["node", EXAMPLES + "/node/events.js", QUEUE])
try:
    publish("OrderPlaced", 1)
    publish("OrderPlaced", 2)
    wait_until(lambda: work.effects() == (2, 2), "the orders")
    publish("OrderCancelled", 1)
    wait_until(lambda: not work.done(1), "the cancellation")
    publish("OrderPlaced", 1)
    publish("OrderCancelled", 1)
    wait_until(lambda: work.duplicates() == 2, "the copies")
    equal((work.done(1), work.done(2), listed()), (0, 1, {}), "each type takes effect once")

    publish("OrderCancelled", 3)
    wait_until(listed, "the early cancellation")
    equal(listed(), {"OrderCancelled-3": "retrying"}, "a cancellation waits for its order")
    work.one("SELECT idem_postpone('OrderCancelled-3', %s, '1 hour')")
    publish("OrderPlaced", 3)
    wait_until(lambda: work.done(3) or not listed(), "the late order")
    work.one("SELECT idem_replay(%s)")
    wait_until(lambda: not listed(), "the retry")
    equal(work.effects(), (1, 1), "and then cancels it")

    publish("OrderShipped", 2)
    publish("constructor", 2)
    publish("Null", 2, "null")
    publish("Text", 2, "{")
    wait_until(lambda: len(listed()) == 4, "the dead letters")
    equal((set(listed().values()), work.effects()), ({"parked"}, (1, 1)),
          "unknown types and other bodies are parked")
finally:
    consumer.kill()
    work.end()
finish()
