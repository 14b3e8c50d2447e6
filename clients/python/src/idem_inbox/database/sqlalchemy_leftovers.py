"""Protects SQLAlchemy's pool from the tasks that a failed handler has left running.

A session that is bound to a connection is left alone, because that connection is the caller's.
"""
import asyncio
from contextlib import AsyncExitStack, ExitStack
from typing import TYPE_CHECKING, Any

from sqlalchemy import event
from sqlalchemy.engine import Connection
from sqlalchemy.exc import ResourceClosedError
from sqlalchemy.orm import Session

from ..runtime.leftover_tasks import LeftoverTasks
from ..runtime.tasks import start_task
from .sqlalchemy_internals import is_executing

if TYPE_CHECKING:  # importing it requires greenlet
    from sqlalchemy.ext.asyncio import AsyncSession


def guard_rollback(session: Session, claiming: Connection, after_rollback: ExitStack) -> None:
    """Call it right before the rollback, during which a session still accepts queries."""
    if isinstance(session.bind, Connection) or claiming.closed or claiming.invalidated:
        return
    pooled: Any = claiming.connection
    if claiming.dialect.driver == "asyncpg" and is_executing(pooled.dbapi_connection):
        # asyncpg would refuse ROLLBACK, and the next borrower could commit the work and its claim.
        pooled.driver_connection.terminate()
        claiming.invalidate()
        return
    rolling_back = asyncio.current_task()

    def refuse(*_: object) -> None:
        """The query would follow the ROLLBACK, and commit by itself or with the next borrower."""
        if asyncio.current_task() is not rolling_back:  # which may have savepoints to end
            raise ResourceClosedError("the handler has failed, so its transaction is ending")

    event.listen(claiming, "before_cursor_execute", refuse)
    # A session's get_bind() may return a connection that its owner goes on using.
    after_rollback.callback(event.remove, claiming, "before_cursor_execute", refuse)


async def close_after(leftovers: LeftoverTasks, session: "AsyncSession",
                      block: AsyncExitStack) -> None:
    """A late query reopens a closed session, which then keeps a connection and its locks.

    So this closes it now, and again by leaving its block once the tasks have ended. Leaving it now
    would let a task run first, and return that task's connection to the pool during its query.
    """
    # A subclass's __aexit__() may need the error or this task's context, or may release something.
    only_closes = type(session).__aexit__.__module__.startswith("sqlalchemy.")
    if not only_closes or isinstance(session.sync_session.bind, Connection) or not leftovers.find():
        return
    postponed = block.pop_all()
    try:
        await session.close()
    finally:
        leftovers.after_all(lambda: start_task(postponed.aclose()))
