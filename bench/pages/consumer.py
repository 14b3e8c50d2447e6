"""consumer.py LIBRARY URL...: the Python side of measure.py. The module printed is the page's."""
import asyncio
import os
import sys
from collections.abc import Awaitable, Callable
from typing import Any
from urllib.parse import urlsplit

import printed
import psycopg

CONSUMER = os.environ["CONSUMER"]
CLAIM = "INSERT INTO tuned_inbox VALUES (CAST(%s AS uuid), now(), 1) ON CONFLICT DO NOTHING"
WORK = "INSERT INTO shipment VALUES (%s)"
CHECK = "SELECT 1"

Deliver = Callable[[list[str]], None]

library, *urls = sys.argv[1:]


def has_table(url: str) -> bool:
    return url.endswith(("/tuned", "/checked"))


def checks(url: str) -> bool:
    return url.endswith("/checked")


def choose(url: str, with_inbox: Callable[[str], object],
           with_table: Callable[[str], object]) -> Deliver:
    def deliver(ids: list[str]) -> None:
        for message in ids:
            handle(message)

    handle = with_table if has_table(url) else with_inbox
    return deliver


def choose_async(url: str, loop: asyncio.AbstractEventLoop,
                 with_inbox: Callable[[str], Awaitable[None]],
                 with_table: Callable[[str], Awaitable[None]]) -> Deliver:
    async def deliver(ids: list[str]) -> None:
        for message in ids:
            await handle(message)

    handle = with_table if has_table(url) else with_inbox
    return lambda ids: loop.run_until_complete(deliver(ids))


def on_psycopg(url: str) -> Deliver:
    db = psycopg.connect(url, autocommit=not has_table(url), prepare_threshold=None)

    def with_inbox(message: str) -> None:
        printed.once(db, message, CONSUMER, lambda tx: tx.execute(WORK, [message]))

    def with_table(message: str) -> None:
        if db.execute(CLAIM, [message]).rowcount:
            db.execute(WORK, [message])
            if checks(url):
                db.execute(f"{CHECK}; COMMIT")
        db.commit()  # sends nothing outside a transaction

    return choose(url, with_inbox, with_table)


def on_asyncio(url: str) -> Deliver:
    loop = asyncio.new_event_loop()
    db = loop.run_until_complete(
        psycopg.AsyncConnection.connect(url, autocommit=not has_table(url), prepare_threshold=None))

    async def with_inbox(message: str) -> None:
        await printed.once_async(db, message, CONSUMER, lambda tx: tx.execute(WORK, [message]))

    async def with_table(message: str) -> None:
        if (await db.execute(CLAIM, [message])).rowcount:
            await db.execute(WORK, [message])
            if checks(url):
                await db.execute(f"{CHECK}; COMMIT")
        await db.commit()

    return choose_async(url, loop, with_inbox, with_table)


def on_django(url: str) -> Deliver:
    import django
    from django.conf import settings
    from django.db import connections, transaction

    if not settings.configured:
        settings.configure(DATABASES={"default": {}} | {
            alias: {"ENGINE": "django.db.backends.postgresql", "NAME": parts.path[1:],
                    "USER": parts.username, "HOST": parts.hostname, "PORT": parts.port}
            for alias, parts in zip(urls, map(urlsplit, urls), strict=True)})
        django.setup()

    def work(message: str) -> None:
        with connections[url].cursor() as cursor:
            cursor.execute(WORK, [message])

    def with_inbox(message: str) -> None:
        printed.once(message, CONSUMER, lambda: work(message), using=url)

    def with_table(message: str) -> None:
        with transaction.atomic(url), connections[url].cursor() as cursor:
            cursor.execute(CLAIM, [message])
            if cursor.rowcount:
                work(message)
                if checks(url):
                    cursor.execute(CHECK)

    return choose(url, with_inbox, with_table)


def on_sqlalchemy(url: str) -> Deliver:
    from sqlalchemy import create_engine, text
    from sqlalchemy.orm import sessionmaker

    sessions = sessionmaker(create_engine(url.replace("postgresql:", "postgresql+psycopg:")))
    claim, work = CLAIM % ":id", WORK % ":id"

    def with_inbox(message: str) -> None:
        printed.once(sessions, message, CONSUMER,
                     lambda session: session.execute(text(work), {"id": message}))

    def with_table(message: str) -> None:
        with sessions.begin() as session:
            inserted: Any = session.execute(text(claim), {"id": message})
            if inserted.rowcount:
                session.execute(text(work), {"id": message})
                if checks(url):
                    session.execute(text(CHECK))

    return choose(url, with_inbox, with_table)


def on_async_sqlalchemy(url: str) -> Deliver:
    from sqlalchemy import text
    from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine

    sessions = async_sessionmaker(
        create_async_engine(url.replace("postgresql:", "postgresql+psycopg:")))
    claim, work = CLAIM % ":id", WORK % ":id"

    async def with_inbox(message: str) -> None:
        await printed.once_async(sessions, message, CONSUMER,
                                 lambda session: session.execute(text(work), {"id": message}))

    async def with_table(message: str) -> None:
        async with sessions.begin() as session:
            inserted: Any = await session.execute(text(claim), {"id": message})
            if inserted.rowcount:
                await session.execute(text(work), {"id": message})
                if checks(url):
                    await session.execute(text(CHECK))

    return choose_async(url, asyncio.new_event_loop(), with_inbox, with_table)


connect = {"psycopg": on_psycopg, "asyncio": on_asyncio, "django": on_django,
           "sqlalchemy": on_sqlalchemy, "sqlalchemy-asyncio": on_async_sqlalchemy}[library]
targets = [connect(url) for url in urls]
for line in sys.stdin:
    target, *ids = line.split()
    targets[int(target)](ids)
    print("done", flush=True)
