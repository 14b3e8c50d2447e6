"""One scenario's topics and group, on a mock cluster of its own or on the one that KAFKA names."""
import os
import subprocess
from contextlib import suppress

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from waiting import require, wait_until

PARTITIONS = 4  # as many as the mock gives a topic that it creates on demand
TIMEOUT = 60
# The protocol's numbers for these requests.
PRODUCE, FETCH, OFFSET_COMMIT, OFFSET_FETCH, INIT_PRODUCER_ID = 0, 1, 8, 9, 22


class Cluster:
    def __init__(self, name, library=""):
        """library: another librdkafka for the mock."""
        self.topic, self.output = name, f"{name}.out"
        self.address, self._mock = os.environ.get("KAFKA"), None
        self.is_mock = not self.address
        if self.is_mock:
            self._mock = subprocess.Popen(
                [os.environ["IDEM_SANDBOX"] + "/kafka_mock", name, str(PARTITIONS)], text=True,
                env={**os.environ, "LD_PRELOAD": library},
                stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
            self.address = self._mock.stdout.readline().strip()
        settings = self._settings = {
            "bootstrap.servers": self.address, "log_level": 0, "reconnect.backoff.max.ms": 500}
        self._producer = Producer({**settings, "max.in.flight": 1, "compression.type": "lz4"})
        # It never subscribes, so it is no member of the group.
        self._observer = Consumer({**settings, "group.id": name, "enable.auto.commit": False})
        self._partitions = [TopicPartition(name, number) for number in range(PARTITIONS)]
        self._ends, self._errors, self._published = [0] * PARTITIONS, [], []
        self._create_topics()

    def produce(self, body, **record):
        self._producer.produce(self.topic, body, on_delivery=self._on_delivery, **record)

    def flush(self):
        require(self._producer.flush(TIMEOUT) == 0 and not self._errors,
                f"could not produce: {self._errors}")

    def size(self, topic=None):
        """The mock keeps only the last 5 MB of a partition, after compression."""
        marks = [self._observer.get_watermark_offsets(TopicPartition(topic or self.topic, number))
                 for number in range(PARTITIONS)]
        return sum(high - low for low, high in marks)

    def committed(self):
        return [max(0, each.offset) for each in self._observer.committed(self._partitions, TIMEOUT)]

    def commit(self, partition, offset):
        self._observer.commit(offsets=[TopicPartition(self.topic, partition, offset)],
                              asynchronous=False)

    def is_drained(self):
        return all(offset >= end for offset, end in zip(self.committed(), self._ends, strict=True))

    def published(self, count):
        """Waits for so many records in the output topic, and returns them all."""
        def has_enough():
            self._published += [each for each in self._observer.consume(100, 0) if not each.error()]
            return len(self._published) >= count

        if not self._observer.assignment():
            self._observer.assign([TopicPartition(self.output, number, OFFSET_BEGINNING)
                                   for number in range(PARTITIONS)])
        wait_until(has_enough, f"{count} records are published")
        return self._published

    def rebalance(self):
        """Joins the group for another topic, and leaves it again."""
        def has_joined():
            member.poll(0)
            return member.assignment()

        member = Consumer({**self._settings, "group.id": self.topic, "session.timeout.ms": 6000})
        member.subscribe([self.output])
        wait_until(has_joined, "the group has rebalanced")
        member.close()

    def create(self, topic, partitions):
        if self.is_mock:
            self.tell("create", topic, partitions)
        else:
            admin = AdminClient(self._settings)
            with suppress(KafkaException):  # the cluster may create it on demand instead
                admin.create_topics([NewTopic(topic, partitions, 1)],
                                    request_timeout=5)[topic].result()

    def delete(self, topic):
        self._producer = Producer({**self._settings, "max.in.flight": 1})  # forgets the topic
        admin = AdminClient(self._settings)
        admin.delete_topics([topic], operation_timeout=30)[topic].result()

    def require_mock(self):
        if not self.is_mock:
            pytest.skip("it needs the mock cluster")

    def tell(self, *command):
        """test/examples/e2e/kafka_mock.c lists the commands."""
        self.require_mock()
        print(*command, file=self._mock.stdin, flush=True)
        require(self._mock.stdout.readline(), "the mock cluster has died")

    def close(self):
        self._observer.close()
        del self._producer
        if self.is_mock:
            self._mock.kill()
            self._mock.wait()

    def _on_delivery(self, error, record):
        if error:
            self._errors.append(error)
        else:
            self._ends[record.partition()] = record.offset() + 1

    def _create_topics(self):
        def is_there(topic):
            found = self._producer.list_topics(topic, TIMEOUT).topics[topic]
            return len(found.partitions) == PARTITIONS

        topics = (self.topic, self.output)
        for topic in topics:
            self.create(topic, PARTITIONS)
        wait_until(lambda: all(map(is_there, topics)), f"{topics} have {PARTITIONS} partitions")
