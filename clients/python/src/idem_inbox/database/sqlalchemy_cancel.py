"""Ends the query on the server when SQLAlchemy gives up on one of asyncpg.

SQLAlchemy closes the connection of a cancelled task. Version 1.4 does that at once, which withdraws
asyncpg's cancel request, so the query would run on and hold the claim.
"""
import asyncio
from contextlib import suppress
from typing import Any
from weakref import WeakSet

from sqlalchemy import event
from sqlalchemy.engine import Connection

from ..runtime.tasks import start_task
from .asyncpg_internals import AsyncpgCanceller

WATCHED = "idem_inbox.watched"  # in the info of a pooled connection

_pools: WeakSet[object] = WeakSet()  # those that have the listeners


def cancel_before_closing(connection: Connection) -> None:
    """This holds until the connection is back in its pool."""
    if connection.dialect.driver != "asyncpg":
        return
    pool = connection.engine.pool
    if pool not in _pools:
        _pools.add(pool)
        event.listen(pool, "invalidate", _cancel)
        event.listen(pool, "checkin", _stop_watching)
    connection.info[WATCHED] = True


def _stop_watching(_adapted: object, record: Any) -> None:
    record.info.pop(WATCHED, None)


def _cancel(adapted: Any, record: Any, error: BaseException | None) -> None:
    if record.info.pop(WATCHED, False) and isinstance(error, asyncio.CancelledError | TimeoutError):
        adapted.run_async(_send_request)
        # If version 2 is cancelled again while it closes the connection, it keeps that in the pool.
        record.invalidate(error, soft=True)


async def _send_request(driver: Any) -> None:
    """A further cancellation ends only the wait. Raising it would keep the connection open."""
    if not driver.is_closed():
        with suppress(asyncio.CancelledError):
            await asyncio.shield(start_task(AsyncpgCanceller(driver).cancel(driver)))
