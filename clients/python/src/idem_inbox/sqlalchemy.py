"""The inbox and the runner on SQLAlchemy with psycopg. Handlers get a session."""
from collections.abc import Callable
from typing import TYPE_CHECKING

from sqlalchemy.orm import Session

from .database.driver import Driver
from .database.interface import Adapter
from .database.sqlalchemy_adapter import AsyncSessionAdapter, SessionAdapter
from .database.sqlalchemy_driver import SessionDriver
from .inbox.asynchronous import AsyncBase
from .inbox.synchronous import SyncBase
from .messages.errors import UsageError as UsageError
from .runner.interface import TaskRunner, ThreadRunner
from .runtime.tasks import TaskRuntime
from .runtime.threads import ThreadRuntime

if TYPE_CHECKING:  # importing it requires greenlet
    from sqlalchemy.ext.asyncio import AsyncSession


class Inbox(SyncBase[Callable[[], Session], Session]):
    """Processes messages in the calling thread, given a sessionmaker, and returns verdicts."""

    def _adapt(self, database: Callable[[], Session]) -> Adapter:
        return SessionAdapter(database)


class AsyncInbox(AsyncBase[Callable[[], "AsyncSession"], "AsyncSession"]):
    """Inbox for asyncio, given an async_sessionmaker."""

    def _adapt(self, database: Callable[[], "AsyncSession"]) -> Adapter:
        return AsyncSessionAdapter(database)


class Runner(ThreadRunner[Callable[[], Session], Session]):
    """Runs and retries a handler in threads of its own, given a sessionmaker."""

    def _make_driver(self, database: Callable[[], Session], time_limit: float) -> Driver:
        return SessionDriver(database, SessionAdapter(database), ThreadRuntime())


class AsyncRunner(TaskRunner[Callable[[], "AsyncSession"], "AsyncSession"]):
    """Runner for asyncio, given an async_sessionmaker."""

    def _make_driver(self, database: Callable[[], "AsyncSession"], time_limit: float) -> Driver:
        return SessionDriver(database, AsyncSessionAdapter(database), TaskRuntime())
