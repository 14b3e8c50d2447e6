#!/usr/bin/python3
"""The same consumer on MQTT, with QoS 1.

    MQTT_HOST=... MQTT_PORT=... PGHOST=... mqtt.py TOPIC

The session's name is fixed, and the broker keeps the session: what comes while
nobody is connected, and what was not acknowledged, is delivered at the next
connection.  MQTT has no message ids, so the messages are CloudEvents.

paho-mqtt delivers one message at a time, so a slow handler delays the others.
"""
import json
import os
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from idem_inbox import Message, UnstorableMessage
from idem_inbox.psycopg import Runner
from paho.mqtt.client import MQTT_ERR_SUCCESS, Client, MQTTMessage

from bookstore import reserve

TIME_LIMIT = 60  # seconds
# The client sends no ping while a handler runs, and the broker disconnects it once a ping
# is late by half of this.
KEEPALIVE = 3 * TIME_LIMIT

topic = sys.argv[1]
runner = Runner("", topic, reserve(topic), fingerprint="json", time_limit=TIME_LIMIT)
stopping = threading.Event()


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
    """Acknowledged if this returns (by paho-mqtt before 1.6, already now)."""
    with suppress(UnstorableMessage):  # it is logged and dropped, since MQTT cannot reject it
        runner.handle(Message(event_id(message.payload), message.payload, redelivered=message.dup))


def consume() -> None:
    while not stopping.is_set():
        if broker.loop() != MQTT_ERR_SUCCESS and not stopping.wait(1):
            with suppress(OSError):
                broker.reconnect()
    broker.disconnect()


broker = Client(client_id=topic, clean_session=False)
# at each connection: a broker that was restarted may have forgotten the session
broker.on_connect = lambda *_: broker.subscribe(topic, qos=1)
broker.on_message = on_message
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
# Leaving the block lets the running handler finish.  Later calls of handle() raise RunnerStopped.
with ThreadPoolExecutor(1) as network, runner:
    broker.connect(os.environ["MQTT_HOST"], int(os.environ["MQTT_PORT"]), KEEPALIVE)
    try:
        network.submit(consume).result()
    finally:
        stopping.set()
