"""The boundaries between the package's logic and a database library."""
from collections.abc import Awaitable, Callable, Sequence
from contextvars import ContextVar
from typing import Any, Protocol, TypeVar

Db = TypeVar("Db")  # what the application passes as its database
Tx = TypeVar("Tx")  # what a handler gets
T = TypeVar("T")
Rows = Sequence[Sequence[Any]]

# Set it before passing a transaction to the application. An adapter that reads it clears it first.
has_handler = ContextVar("idem_inbox.has_handler", default=False)


class Adapter(Protocol):
    """Runs transactions on one library, in the caller's thread or task."""

    async def transact(self, work: Callable[[Any], Awaitable[T]], late: list[Exception]) -> T:
        """Appends to late what an application's callback raises after the commit."""

    async def query(self, tx: Any, sql: str, *values: object) -> Rows: ...


class Database(Protocol):
    """The transactions of a runner or of an Inbox, for the parts that serve both."""

    async def run(self, work: Callable[[Any], Awaitable[T]], is_urgent: bool = True) -> T:
        """Commits work that has no handler."""

    async def run_read_committed(self, work: Callable[[Any], Awaitable[T]]) -> T:
        """The same for work that would conflict with other processes at a higher level."""

    async def statement(self, sql: str, *values: object) -> Rows:
        """Runs it in a transaction of its own."""

    def query(self, tx: Any, sql: str, *values: object) -> Awaitable[Rows]: ...
