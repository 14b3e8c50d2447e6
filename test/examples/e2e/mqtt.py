"""MQTT with QoS 1: a session that outlives its consumer delivers again what
that had not acknowledged, and it has its effect once."""
import json
import os

from paho.mqtt.client import Client

from lib import EXAMPLES, SANDBOX, Consumer, Work, equal, finish, wait_until
from runner_checks import check_redelivery, check_stop

TOPIC = "mqtt"
COUNT = 100


def publish(order, body=None):
    event = {"source": "/orders", "id": str(order),
             "data": {"order_id": order, "title": "Dune", "copies": 2}}
    broker.publish(TOPIC, body or json.dumps(event), qos=1).wait_for_publish(20)


def redeliveries():
    """Counts the messages that the broker has sent with the DUP flag."""
    with open(SANDBOX + "/mosquitto.log", "rb") as log:
        return log.read().count(f"Sending PUBLISH to {TOPIC} (d1,".encode())


def listens():
    try:
        return broker.connect("127.0.0.1", int(os.environ["MQTT_PORT"])) == 0
    except ConnectionRefusedError:
        return False


broker = Client()
wait_until(listens, "the broker")
broker.loop_start()
work = Work(TOPIC)
consumer = Consumer(TOPIC, 1, ["/usr/bin/python3", EXAMPLES + "/python/mqtt.py", TOPIC])
try:
    # They come in the order in which they were sent, once there is a session.
    wait_until(lambda: publish(1) or work.done(1), "a session")
    for order in (*range(1, COUNT), *range(1, COUNT + 1)):
        publish(order)
    wait_until(lambda: work.done(COUNT), "the last message")
    equal(work.effects(), (COUNT, COUNT), "every effect once")

    before = redeliveries()
    work.lose([consumer], lambda: publish(COUNT + 1))
    publish(COUNT + 2)
    consumer.start()
    wait_until(lambda: work.done(COUNT + 2), "what was sent meanwhile")
    equal(redeliveries() - before, 1,
          "killed between its commit and its acknowledgement: delivered again")
    equal(work.effects(), (COUNT + 2, COUNT + 2), "and not done again")

    publish(1, '{"source": "/orders", "id": "1", "data": {}}')
    publish(0, "{")
    publish(0, b'{"source": "\xff\0", "id": "1"}')
    publish(COUNT + 3)
    wait_until(lambda: work.done(COUNT + 3), "what was sent after dead letters")
    equal(work.one("SELECT count(*) FROM idem_attention WHERE consumer = %s AND payload IS NOT NULL"),
          (3,), "other content, no JSON, no text: kept by the inbox")
    equal(work.effects(), (COUNT + 3, COUNT + 3), "without effect")

    # As a restart of the broker does that keeps nothing: it forgets the session.
    thief = Client(TOPIC)
    thief.connect("127.0.0.1", int(os.environ["MQTT_PORT"]))
    wait_until(lambda: thief.loop() or thief.is_connected(), "the session's name")
    thief.disconnect()
    wait_until(lambda: publish(COUNT + 4) or work.done(COUNT + 4), "the consumer's new session")

    # The copies that were sent until then come first.
    publish(COUNT + 5)
    wait_until(lambda: work.done(COUNT + 5), "the next message")
    check_redelivery(consumer, work, COUNT + 6, publish)
    check_stop(consumer, work, COUNT + 7, publish)
    before = redeliveries()
    consumer.start()
    publish(COUNT + 8)
    wait_until(lambda: work.done(COUNT + 8), "what was sent after the restart")
    equal(redeliveries(), before, "and has acknowledged it")
finally:
    consumer.kill()
    work.end()
finish()
