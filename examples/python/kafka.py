#!/usr/bin/python3
"""A Kafka consumer: KAFKA=HOST:PORT PGHOST=... kafka.py TOPIC

The topic's name serves as the group's and as the consumer's name.  A record is
recognized by its message_id header, its CloudEvents headers, or else its offset.
Only a header catches a producer that sends twice.  A record that is no order,
such as a tombstone, fails and holds back its key until an operator dismisses it.

With --positions TOPIC_ID, this runs kafka_positions.py instead.
"""
import argparse
import os
import runpy

from idem_inbox.kafka import consume

from bookstore import reserve

parser = argparse.ArgumentParser()
parser.add_argument("topic")
positions = parser.add_argument_group("options of kafka_positions.py")
positions.add_argument("--positions", metavar="TOPIC_ID")
positions.add_argument("--from-beginning", action="store_true")
positions.add_argument("--attempts", type=int)
options = parser.parse_args()

if options.positions is not None or options.from_beginning:
    runpy.run_module("kafka_positions")
else:
    settings = {
        "bootstrap.servers": os.environ["KAFKA"],
        "group.id": options.topic,
        "session.timeout.ms": 6000,  # after which a dead consumer's partitions go to others
        "heartbeat.interval.ms": 1000,
    }
    consume(settings, options.topic, reserve(options.topic), fingerprint="json",
            find_id=lambda message: (message.headers or {}).get("message_id"))
