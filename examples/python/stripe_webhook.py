"""A receiver of Stripe's webhooks for a host that freezes between requests.

docs/packages/webhooks.md has its migration, and explains its options. The time limits suit a host
that allows 30 seconds for a request. Install flask and waitress, and run:

    WEBHOOK_SECRET=whsec_... CRON_SECRET=... PGHOST=... \\
        waitress-serve --threads=32 stripe_webhook:app

Allow spare threads, because during an outage each request holds one for the length of time_limit.
Have the host's cron request /cron with "Authorization: Bearer" and CRON_SECRET.
"""
import hmac
import json
import os
import time
from typing import Any

from flask import Flask, request
from idem_inbox import Delivered, Message
from idem_inbox.psycopg import Runner
from psycopg import Connection

SECRET = os.environ["WEBHOOK_SECRET"].encode()
CRON = f"Bearer {os.environ['CRON_SECRET']}".encode()
if not SECRET or not os.environ["CRON_SECRET"]:
    raise RuntimeError("WEBHOOK_SECRET or CRON_SECRET is empty")


def record_payment(tx: Connection[Any], message: Delivered) -> None:
    event = json.loads(message.body)
    if event["type"] == "invoice.paid":
        tx.execute("INSERT INTO payment VALUES (%s) ON CONFLICT DO NOTHING",
                   [event["data"]["object"]["id"]])


runner = Runner("", "webhooks", record_payment, fingerprint="none",
                polling=False, maintain=True, time_limit=5, publish_timeout=5)
app = Flask(__name__)
app.config["MAX_CONTENT_LENGTH"] = 2 ** 20


def is_signed(header: str, body: bytes) -> bool:
    """The header is t=SECONDS,v1=HEX, possibly with more than one v1."""
    fields = header.split(",")
    seconds = next((field[2:] for field in fields if field.startswith("t=")), "")
    if not seconds.isdecimal() or abs(time.time() - float(seconds)) > 300:
        return False
    expected = "v1=" + hmac.digest(SECRET, seconds.encode() + b"." + body, "sha256").hex()
    return any(hmac.compare_digest(field.encode(), expected.encode()) for field in fields)


@app.post("/webhook")
def webhook() -> tuple[str, int]:
    body = request.get_data()
    if not is_signed(request.headers.get("Stripe-Signature", ""), body):
        return "", 401
    runner.handle(Message(json.loads(body)["id"], body))
    return "", 204


@app.get("/cron")
def cron() -> tuple[str, int] | dict[str, bool]:
    if not hmac.compare_digest(request.headers.get("Authorization", "").encode(), CRON):
        return "", 401
    return {"done": runner.run_due(20)}
