"""Kafka's protocol, as the mock cluster of librdkafka speaks it: there is no
Kafka here.  The records of a consumer that died before their offset was
committed are delivered to another one, and have their effect once."""
import json
import subprocess

from confluent_kafka import Consumer as Client, Producer, TopicPartition

from brokers import start_kafka
from lib import EXAMPLES, Consumer, Work, equal, finish, wait_until

TOPIC = "kafka"
PARTITIONS = [TopicPartition(TOPIC, number) for number in (0, 1)]
COUNT = 100


def send(order, body=None, known=True):
    event = {"data": {"order_id": order, "title": "Dune", "copies": 2}}
    producer.produce(TOPIC, body or json.dumps(event), partition=order % len(PARTITIONS),
                     headers={"message_id": f"order-{order}"} if known else None)
    producer.flush(20)


def left():
    """How many records the group has not committed."""
    return sum(group.get_watermark_offsets(committed)[1] - max(committed.offset, 0)
               for committed in group.committed(PARTITIONS, 20))


def drain():
    wait_until(lambda: left() == 0, "the topic is not drained")
    wait_until(lambda: work.one("SELECT received FROM idem_backlog WHERE consumer = %s") == (0,),
               "stored records are not processed")


cluster, settings = start_kafka(TOPIC, len(PARTITIONS))
producer = Producer(settings)
group = Client({**settings, "group.id": TOPIC})
work = Work(TOPIC)
consumers = [Consumer(TOPIC, slot, ["/usr/bin/python3", EXAMPLES + "/python/kafka.py", TOPIC])
             for slot in (1, 2)]
try:
    for order in (*range(COUNT), *range(COUNT)):
        send(order)
    drain()
    equal(work.effects(), (COUNT, COUNT), "records sent twice, with an id: every effect once")

    work.lose(consumers, lambda: send(COUNT, known=False))
    equal(left(), 1, "killed between its commit and that of the offset")
    drain()
    equal(work.effects(), (COUNT + 1, COUNT + 1),
          "delivered to the other consumer, and known by its place: not done again")

    send(COUNT, known=False)
    send(1, '{"data": {}}')
    send(COUNT + 1, "{")
    drain()
    equal(work.effects(), (COUNT + 2, COUNT + 1), "sent twice without an id: done twice")
    equal(work.one("SELECT array_agg(reason ORDER BY reason) FROM idem_attention WHERE consumer = %s"),
          (["given up", "mismatch"],), "other content, no JSON: for a person to see")

    producer.produce(TOPIC, "{}", partition=0, headers=[("message_id", None)])
    producer.flush(20)
    # The Python client cannot send this header.
    subprocess.run(["kcat", "-P", "-b", settings["bootstrap.servers"], "-t", TOPIC, "-H", b"\xff=x"],
                   input=b"{}", check=True)
    drain()
    equal(work.one("SELECT count(*) FROM idem_attention WHERE consumer = %s"), (4,),
          "a null id, a binary header name: recorded, and the partition goes on")

    survivor = next(each.process for each in consumers if each.process.poll() is None)
    survivor.terminate()
    equal(survivor.wait(120), 0, "SIGTERM ends it with status 0")
finally:
    for consumer in consumers:
        consumer.kill()
    cluster.kill()
    work.end()
finish()
