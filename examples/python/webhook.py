#!/usr/bin/python3
"""A webhook receiver that stores each event and answers at once.

    WEBHOOK_SECRET=whsec_... PGHOST=... PORT=8080 webhook.py

The runner processes the event afterwards and retries it if it fails, so a slow
handler never makes the sender time out.  Requests to POST /events are signed as
in the Standard Webhooks specification.  Put a proxy with TLS in front of it.

The records must outlast the sender's latest resend, which for Svix can come after 90 days:

    SELECT inbox.idem_register('webhook', retention => '100 days');
"""
import base64
import hmac
import os
import signal
import sys
import time

import psycopg
import waitress
from flask import Flask, request
from flask.typing import ResponseReturnValue
from idem_inbox import Message, RunnerStopped
from idem_inbox.psycopg import Runner

from bookstore import reserve

SECRET = base64.b64decode(os.environ["WEBHOOK_SECRET"].removeprefix("whsec_"), validate=True)
TOLERANCE = 300  # seconds; a request could otherwise be replayed after its record has expired
if not SECRET:
    sys.exit("WEBHOOK_SECRET is empty")

app = Flask(__name__)
runner = Runner("connect_timeout=5", "webhook", reserve("webhook"), fingerprint="json",
                maintain=True)


def is_signed(event_id: bytes, body: bytes) -> bool:
    timestamp = request.headers.get("Webhook-Timestamp", "")
    if not timestamp.isdecimal() or abs(time.time() - float(timestamp)) > TOLERANCE:
        return False
    digest = hmac.digest(SECRET, b".".join([event_id, timestamp.encode(), body]), "sha256")
    # There are several while the sender rotates its secret.
    return any(hmac.compare_digest(signature.encode(), b"v1," + base64.b64encode(digest))
               for signature in request.headers.get("Webhook-Signature", "").split())


@app.post("/events")
def receive() -> ResponseReturnValue:
    event_id = request.headers.get("Webhook-Id", "").encode("latin-1")  # the bytes as sent
    if not is_signed(event_id, request.get_data()):
        return "the signature is invalid or too old\n", 401
    try:
        runner.receive(Message(event_id, request.get_data()))
    except (psycopg.Error, TimeoutError, RunnerStopped) as error:
        app.logger.warning("an event was not stored: %r", error)
        return "try again later\n", 503, {"Retry-After": "10"}
    return "", 202


signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # which waitress takes as a request to stop
with runner:
    waitress.serve(app, host="127.0.0.1", port=int(os.environ["PORT"]),
                   max_request_body_size=2 ** 20)
