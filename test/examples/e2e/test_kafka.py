"""examples/python/kafka.py on librdkafka's mock cluster."""
import subprocess

import pytest
from confluent_kafka import Consumer as Client
from confluent_kafka import Producer, TopicPartition
from programs import CONSUMERS
from waiting import eventually
from work import Work, order_body

TOPIC = "kafka"
COMMAND = [*CONSUMERS["kafka"], TOPIC]
PARTITIONS = [TopicPartition(TOPIC, number) for number in (0, 1)]
COUNT = 100


class Topic:
    def __init__(self, settings, work):
        self.servers, self._work = settings["bootstrap.servers"], work
        self._producer = Producer(settings)
        self._group = Client({**settings, "group.id": TOPIC})

    def produce(self, body, partition=0, headers=None):
        self._producer.produce(TOPIC, body, partition=partition, headers=headers)
        self._producer.flush(20)

    def send(self, order, body=None):
        self.produce(body or order_body(order), order % len(PARTITIONS),
                     {"message_id": f"order-{order}"})

    def uncommitted(self):
        return sum(self._group.get_watermark_offsets(committed)[1] - max(committed.offset, 0)
                   for committed in self._group.committed(PARTITIONS, 20))

    def drain(self):
        eventually(self.uncommitted, 0)
        eventually(lambda: self._work.value(
            "SELECT coalesce(sum(received), 0) FROM idem_backlog WHERE consumer = %s"), 0)


@pytest.fixture
def work(database):
    return Work(TOPIC)


@pytest.fixture
def topic(daemons, work):
    return Topic(daemons.start_kafka(TOPIC, len(PARTITIONS)), work)


def test_copies_are_known_by_their_id_or_else_by_their_offset(topic, work, start):
    consumers = [start(TOPIC, COMMAND, replica) for replica in (1, 2)]
    for order in (*range(COUNT), *range(COUNT)):
        topic.send(order)
    topic.drain()
    assert work.effects() == (COUNT, COUNT)

    # The other consumer gets this record again.
    work.lose_acknowledgement(consumers, lambda: topic.produce(order_body(COUNT)))
    assert topic.uncommitted() == 1
    topic.drain()
    assert work.effects() == (COUNT + 1, COUNT + 1)

    # Without an id, a second record is another message.
    topic.produce(order_body(COUNT))
    topic.drain()
    assert work.effects() == (COUNT + 2, COUNT + 1)

    [survivor] = [consumer for consumer in consumers if consumer.is_running]
    assert survivor.stop() == 0


def test_bad_records_are_listed_and_the_partition_goes_on(topic, work, start):
    def reasons():
        return work.value(
            "SELECT array_agg(reason ORDER BY reason) FROM idem_attention WHERE consumer = %s")

    start(TOPIC, COMMAND)
    topic.send(1)
    topic.drain()
    topic.send(1, '{"data": {}}')
    topic.send(2, "{")
    topic.drain()
    assert reasons() == ["given up", "mismatch"]

    topic.produce("{}", headers=[("message_id", None)])
    # The Python client cannot send this header.
    subprocess.run(["kcat", "-P", "-b", topic.servers, "-t", TOPIC, "-H", b"\xff=x"], input=b"{}",
                   check=True)
    topic.drain()
    assert len(reasons()) == 4
