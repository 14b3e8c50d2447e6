"""One blocking interface to the runner on each driver."""
import asyncio
import contextlib
import threading
import uuid

import django.db
import psycopg
import psycopg_pool
import sqlalchemy.ext.asyncio
import sqlalchemy.orm

import idem_inbox.django
import idem_inbox.psycopg
import idem_inbox.sqlalchemy
from drivers import (
    BOUNCER, HAS_ASYNCPG, SQLALCHEMY_2, Alchemy, Django, Driver, Psycopg, async_sessions, resolved,
)
from servers import EXTENSION, PORTABLE

POOL_SIZE = 3
PGBOUNCER = {"host": BOUNCER["host"], "port": BOUNCER["port"]}


class Rig:
    """Handlers are coroutines, as for drivers.py."""

    execute = Psycopg.execute
    callback = Driver.callback

    def __init__(self, edition, **address):
        self.edition, self.address = edition, {"dbname": edition, "user": "app", **address}
        self.conninfo = psycopg.conninfo.make_conninfo(**self.address)
        self.closing = contextlib.ExitStack()
        self.released = threading.Event()
        self.closing.callback(self.released.set)
        self.database = self.open()

    def open(self):
        return self.conninfo

    def run(self, value):
        return value

    async def wait(self, event):
        event.wait(60)

    def start(self, consumer, handler, **options):
        if "publish" in options:
            options["publish"] = self.callback(options["publish"])
        self.runner = self.kind(self.database, consumer, self.callback(handler), **options)
        self.closing.callback(self.stop, self.runner)
        self.run(self.runner.start())
        return self.runner

    def stop(self, runner):
        self.run(runner.stop())

    def handle(self, message):
        self.run(self.runner.handle(message))

    async def sql(self, tx, *statement):
        await resolved(self.execute(tx, *statement))


class AsyncRig(Rig):
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()

    def run(self, value):
        return asyncio.run_coroutine_threadsafe(resolved(value), self.loop).result(60)

    def callback(self, function):
        return function

    async def wait(self, event):
        """Ignores cancellation, like the worst of handlers."""
        while not event.is_set():
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.sleep(0.01)


class OwnPool(Rig):
    kind = idem_inbox.psycopg.Runner


class Pool(OwnPool):
    def open(self):
        return self.closing.enter_context(psycopg_pool.ConnectionPool(
            self.conninfo, kwargs={"prepare_threshold": None}, min_size=POOL_SIZE, open=False))


class AsyncOwnPool(AsyncRig):
    kind = idem_inbox.psycopg.AsyncRunner


class AsyncPool(AsyncOwnPool):
    def open(self):
        async def make():
            pool = psycopg_pool.AsyncConnectionPool(
                self.conninfo, kwargs={"prepare_threshold": None, "autocommit": True},
                min_size=POOL_SIZE, open=False)
            await pool.open()
            return pool

        pool = self.run(make())
        self.closing.callback(lambda: self.run(pool.close()))
        return pool


class Sessions(Rig):
    kind = idem_inbox.sqlalchemy.Runner
    execute = Alchemy.execute

    def engine(self, create):
        prepare = {"prepare_threshold": None} if SQLALCHEMY_2 else {}
        engine = create(f"postgresql+psycopg{'' if SQLALCHEMY_2 else 2}://", max_overflow=0,
                        pool_size=POOL_SIZE, connect_args=self.address | prepare)
        self.closing.callback(lambda: self.run(engine.dispose()))
        return engine

    def open(self):
        return sqlalchemy.orm.sessionmaker(self.engine(sqlalchemy.create_engine))

    @property
    def sync_engine(self):
        engine = self.database.kw["bind"]
        return getattr(engine, "sync_engine", engine)

    def session_class(self):
        """Returns a class of its own, for listeners."""
        return self.database.class_

    async def run_sync(self, session, function):
        function(session)


class AsyncSessions(AsyncRig, Sessions):
    kind = idem_inbox.sqlalchemy.AsyncRunner

    def open(self):
        engine = self.engine(sqlalchemy.ext.asyncio.create_async_engine)
        return sqlalchemy.ext.asyncio.async_sessionmaker(engine)

    def session_class(self):
        own = type("Listened", (sqlalchemy.orm.Session,), {})
        return self.database.kw.setdefault("sync_session_class", own)

    async def run_sync(self, session, function):
        await session.run_sync(function)


class AsyncpgSessions(AsyncSessions):
    def open(self):
        address = dict(self.address)
        engine = sqlalchemy.ext.asyncio.create_async_engine(
            f"postgresql+asyncpg:///{address.pop('dbname')}", max_overflow=0, pool_size=POOL_SIZE,
            connect_args=address)
        self.closing.callback(lambda: self.run(engine.dispose()))
        return async_sessions(engine)


class Atomic(Rig):
    kind = idem_inbox.django.Runner
    execute = Django.execute
    options = {}

    def open(self):
        alias, databases = uuid.uuid4().hex, django.db.connections.databases
        databases[alias] = django.db.connections[EXTENSION].settings_dict | {
            "NAME": self.edition, "HOST": self.address.get("host", ""),
            "PORT": self.address.get("port", ""), "OPTIONS": self.options}
        if self.options:
            self.closing.callback(django.db.connections[alias].close_pool)
        return alias


class PooledAtomic(Atomic):
    @property
    def options(self):
        return {"pool": {"min_size": POOL_SIZE}}


# The rig, the database, and its address.
RIGS = {
    "psycopg-extension": (OwnPool, EXTENSION, {}),
    "pool-portable-pgbouncer": (Pool, PORTABLE, PGBOUNCER),
    "async-portable-pgbouncer": (AsyncOwnPool, PORTABLE, PGBOUNCER),
    "async-pool-extension": (AsyncPool, EXTENSION, {}),
    "sqlalchemy-portable": (Sessions, PORTABLE, {}),
    "django-extension-pgbouncer": (Atomic, EXTENSION, PGBOUNCER),
}
if SQLALCHEMY_2:
    RIGS["async-sqlalchemy-extension"] = (AsyncSessions, EXTENSION, {})
if HAS_ASYNCPG:
    RIGS["asyncpg-portable"] = (AsyncpgSessions, PORTABLE, {})
if django.VERSION >= (5, 1):
    RIGS["django-pool-portable"] = (PooledAtomic, PORTABLE, {})
SESSION_RIGS = [name for name, (kind, *_) in RIGS.items() if issubclass(kind, Sessions)]
