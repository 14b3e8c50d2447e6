"""What a runner needs of a database library: to lend connections, and to discard them."""
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from typing import Any, Protocol

from ..runtime.interface import Runtime
from .cancel import Canceller
from .interface import Rows, T


class Disconnector(Protocol):
    async def disconnect(self, connection: Any, runtime: Runtime) -> None:
        """Cancels the query and ends the connection, while another thread or task is using it."""


class Loan(ABC):
    """A connection, while one transaction has it.

    A time limit first condemns the loan, and then ends its connection unless the loan is over. A
    driver first declares it over, and then destroys the connection if it is condemned. So in any
    interleaving, a pool never gets back a connection that is being ended.
    """

    is_condemned = False
    is_over = False
    scope: str | None = None  # of a claim that has not saved it in the transaction

    def __init__(self, tx: Any, connection: Any) -> None:
        self.tx = tx  # for the handler
        self.connection = connection  # the driver's own, below any ORM

    def is_held(self) -> bool:
        return not self.is_over

    def is_closed(self) -> bool:
        return bool(self.connection.closed)

    def make_canceller(self) -> Disconnector:
        return Canceller(self.connection)

    @abstractmethod
    async def discard(self) -> None:
        """Closes the connection and frees its place in the pool, even while its handler hangs."""


class Driver(ABC):
    runtime: Runtime
    pool_size: int | None  # None if it is unlimited or unknown
    # Whether the application's code may change settings as a transaction begins.
    may_have_hooks = True

    @abstractmethod
    def transact(self, work: Callable[[Loan], Awaitable[T]], late: list[Exception]) -> Awaitable[T]:
        """Lends a connection to work, which starts with begin(), and commits.

        Appends to late what an application's callback raises after the commit.
        """

    async def transact_here(self, work: Callable[[Loan], Awaitable[T]], late: list[Exception]) -> T:
        """The same in a thread or task of the application, which may never close this driver."""
        return await self.transact(work, late)

    async def begin(self, loan: Any, sql: str, *values: str | bytes | None) -> Rows:
        """Runs the transaction's first statement, which returns at most one row of text."""
        return await self.query(loan.tx, sql, *values)

    async def finish(self, loan: Any, sql: str, *values: str | bytes | None) -> Rows:
        """Runs a statement between a handler and its COMMIT. Any column may come back as text."""
        return await self.query(loan.tx, sql, *values)

    @abstractmethod
    async def query(self, tx: Any, sql: str, *values: object) -> Rows: ...

    @abstractmethod
    async def drop_spares(self) -> None:
        """Keeps the connections that are idle now from being lent again."""

    def begin_callback(self) -> None:  # noqa: B027
        """Prepares this thread for a callback that may use the library outside a transaction."""

    def end_callback(self) -> None:  # noqa: B027
        """Cleans up after such a callback."""

    def close(self) -> None:
        """Ends the connections and threads that it has started."""
        self.runtime.close()
