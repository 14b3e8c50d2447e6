#!/usr/bin/python3
"""The same consumer on MQTT, with QoS 1; claim, work and commit are one statement.

    MQTT_HOST=... MQTT_PORT=... PGHOST=... mqtt.py TOPIC

The session's name is fixed, and the broker keeps the session: what comes while
nobody is connected, and what was not acknowledged, is delivered at the next
connection.  MQTT has no message ids, so the messages are CloudEvents.
"""
import os
import sys

import psycopg
from paho.mqtt.client import Client

from poison import PoisonError, record, retry, text

topic = sys.argv[1]
database = psycopg.connect("", autocommit=True)


def process(body):
    try:
        database.execute(
            """INSERT INTO reservation
               SELECT %(topic)s, (d->>'order_id')::int, d->>'title', (d->>'copies')::int
               FROM (SELECT %(body)s::jsonb->'data') AS message (d)
               WHERE (SELECT idem_claim_strict(idem_cloudevent_id(%(body)s::jsonb), %(topic)s,
                                               idem_fingerprint(%(body)s::jsonb))) = 'claimed'""",
            {"topic": topic, "body": text(body)})
    except psycopg.DatabaseError as error:
        if error.sqlstate != "ID001":  # a duplicate
            raise


def on_message(_broker, _userdata, message):
    """Acknowledged when this returns (by paho-mqtt before 1.6, already now).
    An error ends the program instead."""
    try:
        retry(process, message.payload)
    except PoisonError as error:
        # The id is inside the body, which may be unreadable.
        record(database, topic, None, message.payload, str(error))


broker = Client(client_id=topic, clean_session=False)
# at each connection: a broker that was restarted may have forgotten the session
broker.on_connect = lambda *_: broker.subscribe(topic, qos=1)
broker.on_message = on_message
broker.connect(os.environ["MQTT_HOST"], int(os.environ["MQTT_PORT"]))
broker.loop_forever()
