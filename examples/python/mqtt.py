#!/usr/bin/python3
"""The same consumer on MQTT, with QoS 1.

    MQTT_HOST=... MQTT_PORT=... PGHOST=... mqtt.py TOPIC

The session's name is fixed, and the broker keeps the session: what comes while
nobody is connected, and what was not acknowledged, is delivered at the next
connection.  MQTT has no message ids, so the messages are CloudEvents.
"""
import json
import os
import sys
import threading
import time

import psycopg
from idem_inbox import Message
from idem_inbox.psycopg import Inbox
from paho.mqtt.client import Client, MQTTMessage

from bookstore import reserve

topic = sys.argv[1]
inbox = Inbox(psycopg.connect(), topic, fingerprint="json")


def event_id(body: bytes) -> str | None:
    """The same text as idem_cloudevent_id() returns, or None."""
    try:
        event = json.loads(body)
        parts = [event["source"], event["id"]]
    except (ValueError, TypeError, KeyError, RecursionError):
        return None
    valid = all(part and isinstance(part, str) for part in parts)
    return json.dumps(parts, ensure_ascii=False) if valid else None


def on_message(_broker: Client, _userdata: object, message: MQTTMessage) -> None:
    """Acknowledged when this returns (by paho-mqtt before 1.6, already now)."""
    received = Message(event_id(message.payload), message.payload)
    while inbox.process(received, reserve(topic)).verdict == "retry":
        pass  # MQTT would redeliver only after reconnecting


def retry_dead_letters() -> None:
    while True:
        inbox.run_due(reserve(topic))
        time.sleep(1)


broker = Client(client_id=topic, clean_session=False)
# at each connection: a broker that was restarted may have forgotten the session
broker.on_connect = lambda *_: broker.subscribe(topic, qos=1)
broker.on_message = on_message
broker.connect(os.environ["MQTT_HOST"], int(os.environ["MQTT_PORT"]))
threading.Thread(target=retry_dead_letters, daemon=True).start()
broker.loop_forever()
