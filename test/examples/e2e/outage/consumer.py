"""The Python consumer of test_outage.py: consumer.py QUEUE"""
import json
import os
import sys
import urllib.request

import pika
import psycopg
from idem_inbox import Message
from idem_inbox.psycopg import Inbox

queue = sys.argv[1]
inbox = Inbox(psycopg.connect(), queue, pause=0.02)


def reserve(tx, message):
    if message.headers["tenant"] != "shop":
        raise ValueError("the header has changed")
    order = json.loads(message.body)["data"]
    tx.execute("INSERT INTO reservation VALUES (%s, %s, %s, %s)",
               (queue, order["order_id"], order["title"], order["copies"]))
    urllib.request.urlopen(f"{os.environ['DOWNSTREAM_URL']}/{order['order_id']}").close()


broker = pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"])).channel()
broker.basic_qos(prefetch_count=20)
for delivery, properties, body in broker.consume(queue, inactivity_timeout=0.2):
    inbox.run_due(reserve, every=0.2)
    if delivery:
        message = Message(properties.message_id, body, headers=properties.headers)
        if inbox.process(message, reserve).verdict == "retry":
            broker.basic_reject(delivery.delivery_tag)
        else:
            broker.basic_ack(delivery.delivery_tag)
