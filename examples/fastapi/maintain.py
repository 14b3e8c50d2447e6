"""Removes old records. With the starter or the portable edition, run it every minute."""
import asyncio

from sqlalchemy import text

from shop import engine


async def maintain() -> None:
    async with engine.connect() as db:
        # Each call removes a batch, in a transaction so that no pooler sends it to a replica.
        while await db.scalar(text("SELECT inbox.idem_maintain()")) == "expired":
            await db.commit()
        await db.commit()
    await engine.dispose()


asyncio.run(maintain())
