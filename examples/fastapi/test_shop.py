"""Each test runs in a transaction that is rolled back, so it leaves neither rows nor records."""
import base64
import hmac
import json
import time
from collections.abc import AsyncIterator

import pytest
from httpx import ASGITransport, AsyncClient
from sqlalchemy import insert, select
from sqlalchemy.ext.asyncio import AsyncConnection, async_sessionmaker

import shop
import sqs
import webhook

pytestmark = pytest.mark.anyio
TITLE = "A book for tests"


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture
async def db(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[AsyncConnection]:
    async with shop.engine.connect() as db:
        await db.execute(insert(shop.Stock).values(title=TITLE, reserved=0))  # begins it
        monkeypatch.setattr(shop, "sessions", async_sessionmaker(db))
        yield db
        await db.rollback()
    await shop.engine.dispose()  # The next test has another event loop.


async def reserved(db: AsyncConnection) -> int | None:
    return await db.scalar(select(shop.Stock.reserved).filter_by(title=TITLE))


async def post(event_id: str, title: str = TITLE, secret: bytes = webhook.SECRET) -> int:
    body, now = json.dumps({"title": title, "quantity": 2}), str(int(time.time()))
    digest = hmac.digest(secret, f"{event_id}.{now}.{body}".encode(), "sha256")
    transport = ASGITransport(webhook.app, raise_app_exceptions=False)
    async with AsyncClient(transport=transport, base_url="http://test") as client:
        response = await client.post("/orders", content=body, headers={
            "webhook-id": event_id, "webhook-timestamp": now,
            "webhook-signature": f"v1,{base64.b64encode(digest).decode()}"})
    return response.status_code


async def test_a_signed_event_takes_effect_once(db: AsyncConnection) -> None:
    assert await post("test-1", secret=b"another") == 401
    assert await post("test-1", "No such book") == 500
    assert [await post("test-1"), await post("test-1")] == [204, 204]
    assert await reserved(db) == 2


async def test_a_batch_goes_on_after_a_duplicate_and_a_failure(db: AsyncConnection) -> None:
    orders = [("test-1", TITLE), ("test-1", TITLE), ("test-2", "No such book"), ("test-3", TITLE)]
    records = [{"messageId": f"sqs-{number}", "attributes": {},
                "body": json.dumps({"id": order_id, "title": title, "quantity": 2})}
               for number, (order_id, title) in enumerate(orders)]
    assert await sqs.process_batch(records) == ["sqs-2"]
    assert await reserved(db) == 4
