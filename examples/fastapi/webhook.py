"""Takes orders at POST /orders, signed as in the Standard Webhooks specification.

Put a proxy in front of it that has TLS and limits the size of a request. The inbox's retention
must outlast the sender's latest resend.
"""
# mypy: allow-untyped-decorators
import base64
import hmac
import os
import time

from fastapi import FastAPI, HTTPException, Request

from shop import process

SECRET = base64.b64decode(os.environ["WEBHOOK_SECRET"].removeprefix("whsec_"), validate=True)
TOLERANCE = 300  # seconds; a request could otherwise be replayed after its record has expired
if not SECRET:
    raise RuntimeError("WEBHOOK_SECRET is empty")

app = FastAPI()


def is_signed(event_id: str, timestamp: str, signatures: str, body: bytes) -> bool:
    if not timestamp.isdecimal() or abs(time.time() - float(timestamp)) > TOLERANCE:
        return False
    digest = hmac.digest(SECRET, f"{event_id}.{timestamp}.".encode("latin-1") + body, "sha256")
    # There are several while the sender rotates its secret.
    return any(hmac.compare_digest(signature.encode(), b"v1," + base64.b64encode(digest))
               for signature in signatures.split())


@app.post("/orders", status_code=204)
async def receive(request: Request) -> None:
    event_id, timestamp, signatures = (
        request.headers.get(f"webhook-{name}", "") for name in ("id", "timestamp", "signature"))
    body = await request.body()
    if not is_signed(event_id, timestamp, signatures, body):
        raise HTTPException(401, "the signature is invalid or too old")
    # This commits before the response. After an error, the sender gets 500 and tries again.
    await process(event_id, body)
