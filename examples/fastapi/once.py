"""The functions for SQLAlchemy in docs/sql/python.md."""
# mypy: allow-untyped-decorators, no-warn-return-any
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator
from contextlib import nullcontext, suppress
from uuid import UUID

from sqlalchemy import Connection, Engine, event, exc, orm, text
from sqlalchemy.ext.asyncio import AsyncEngine, AsyncSession, async_sessionmaker

Id = str | int | UUID
JOIN = {"join_transaction_mode": "rollback_only", "close_resets_only": False, "autobegin": True}


class LostClaim(RuntimeError):
    """The work has ended its transaction. Do not repeat the message."""


def once(sessions: orm.sessionmaker[orm.Session], message_id: Id, consumer: str,
         work: Callable[[orm.Session], object]) -> bool:
    bind = sessions().bind
    assert bind
    with (bind.connect() if isinstance(bind, Engine) else nullcontext(bind) as db,
          db.begin_nested() if db.in_transaction() else db.begin()):
        if claimed := claim(db, message_id, consumer):
            with sessions(bind=db, **JOIN) as session:
                confine(session)
                if isinstance(work(session), (Awaitable, Generator, AsyncGenerator)):
                    raise TypeError("the work must be neither async nor a generator")
                session.commit()
            complete(db, message_id, consumer)
    return claimed


def claim(db: Connection, message_id: Id, consumer: str) -> bool:
    if not isinstance(message_id, (str, int, UUID)):
        raise TypeError(f"{message_id!r} is no message id")
    outcome = db.scalar(text("SELECT inbox.idem_claim(CAST(:id AS text), :consumer)::text"),
                        {"id": str(message_id), "consumer": consumer})
    if outcome not in ("claimed", "duplicate"):
        raise RuntimeError(f"message {message_id} is {outcome}")
    return bool(outcome == "claimed")


def complete(db: Connection, message_id: Id, consumer: str) -> None:
    try:
        db.execute(text("SELECT inbox.idem_complete(CAST(:id AS text), :consumer)"),
                   {"id": str(message_id), "consumer": consumer})
    except exc.DBAPIError as error:
        if getattr(error.orig, "sqlstate", getattr(error.orig, "pgcode", None)) == "P0002":
            db.invalidate()  # fails an outer transaction too
            raise LostClaim(message_id) from error
        raise


def confine(session: orm.Session) -> None:
    @event.listens_for(session, "after_begin")
    def refuse_routing(session: orm.Session, _: object, db: Connection) -> None:
        if db is not session.bind:
            db.invalidate()
            raise RuntimeError("the session uses another connection")

    @event.listens_for(session, "after_soft_rollback")
    def end_work(session: orm.Session, transaction: orm.SessionTransaction) -> None:
        if not transaction.parent:
            session.close()


async def once_async(sessions: async_sessionmaker[AsyncSession], message_id: Id, consumer: str,
                     work: Callable[[AsyncSession], Awaitable[object]]) -> bool:
    bind = sessions().bind
    assert bind
    async with (bind.connect() if isinstance(bind, AsyncEngine) else nullcontext(bind) as db,
                db.begin_nested() if db.in_transaction() else db.begin()):
        if claimed := await db.run_sync(claim, message_id, consumer):
            try:
                async with sessions(bind=db, **JOIN) as session:
                    confine(session.sync_session)
                    await work(session)
                    await session.commit()
            except BaseException:
                with suppress(exc.SQLAlchemyError):  # asyncpg cannot roll back during a query
                    await db.execute(text("SELECT"))
                raise
            await db.run_sync(complete, message_id, consumer)
    return claimed
