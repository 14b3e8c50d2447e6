"""A service that reserves books, with async SQLAlchemy and only the inbox's two calls.

    once.py        the function of docs/sql/python.md
    shop.py        the work, and what to do after a lost claim
    webhook.py     orders from a signed webhook, with FastAPI
    sqs.py         orders from a queue, in batches
    maintain.py    the job that removes old records
    test_shop.py   tests that are rolled back

Install the inbox in any of its forms with the consumer inventory, run schema.sql, and add your
books to the table stock. Then:

    pip install "sqlalchemy[asyncio]" asyncpg fastapi uvicorn httpx pytest
    export PGHOST=... PGDATABASE=... PGUSER=app WEBHOOK_SECRET=whsec_...
    pytest
    uvicorn webhook:app
"""
import json
import logging

from sqlalchemy import orm, text
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker, create_async_engine

from once import LostClaim, once_async

CONSUMER = "inventory"

# Only a pooler in transaction mode needs these arguments.
engine = create_async_engine("postgresql+asyncpg://", pool_pre_ping=True, connect_args={
    "statement_cache_size": 0, "prepared_statement_cache_size": 0,
    "prepared_statement_name_func": lambda: ""})
sessions = async_sessionmaker(engine)


class Base(orm.DeclarativeBase):
    pass


class Stock(Base):
    __tablename__ = "stock"
    title: orm.Mapped[str] = orm.mapped_column(primary_key=True)
    reserved: orm.Mapped[int]


async def reserve(session: AsyncSession, body: bytes) -> None:
    order = json.loads(body)
    # The claim excludes only copies of this order, so other orders need the row lock.
    stock = await session.get_one(Stock, order["title"], with_for_update=True)
    stock.reserved += order["quantity"]


async def process(message_id: str, body: bytes) -> None:
    """Acknowledge the message if this returns, and have it delivered again if this raises."""
    try:
        await once_async(sessions, message_id, CONSUMER, lambda session: reserve(session, body))
    except LostClaim:
        logging.exception("message %s has lost its claim", message_id)
        await set_aside(message_id, body)


async def set_aside(message_id: str, body: bytes) -> None:
    """Stores the message under a new claim, so that later copies are duplicates."""
    async def store(session: AsyncSession) -> None:
        await session.execute(
            text("INSERT INTO lost_message VALUES (:consumer, :id, :body)"),
            {"consumer": CONSUMER, "id": message_id, "body": body})

    if not await once_async(sessions, message_id, CONSUMER, store):
        # A copy has been processed in the meantime, and may have repeated the writes.
        async with sessions.begin() as session:
            await store(session)
