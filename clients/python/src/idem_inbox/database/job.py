"""A transaction or a publish that a runner has started, and may have to abandon."""
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from typing import Any, Protocol

from .connection import cancel_query, disconnect


class Signal(Protocol):
    """Wakes one waiter, now or when it next waits."""

    def set(self) -> None: ...

    async def wait(self, seconds: float | None) -> None: ...


class Loan:
    """The driver's connection, while the current job's transaction has it.

    release: gives its place back to the pool, in place of a handler that never returns.
    is_over: tells whether an ORM has already given it back.
    """

    __slots__ = ("_connection", "_is_over", "release")

    def __init__(self, connection: Any, release: Callable[[], object],
                 is_over: Callable[[], bool] = bool) -> None:
        self._connection, self.release, self._is_over = connection, release, is_over
        if job := current_job.get():
            job.loan = self

    @property
    def connection(self) -> Any:
        return None if self._is_over() else self._connection

    def end(self) -> None:
        self._connection = None


class Job:
    __slots__ = ("_work", "cancel", "ended", "error", "has_sent", "is_abandoned", "is_done", "loan",
                 "value")

    def __init__(self, work: Callable[[], Awaitable[Any]], ended: Signal) -> None:
        self._work = work
        self.ended = ended
        self.cancel: Callable[[], object] | None = None  # only a task can be cancelled
        self.loan: Loan | None = None
        self.value: Any = None
        self.error: Exception | None = None
        self.has_sent = self.is_abandoned = self.is_done = False

    @property
    def connection(self) -> Any:
        return self.loan.connection if self.loan and not self.is_done else None

    async def run(self) -> None:
        token = current_job.set(self)
        try:
            self.value = await self._work()
        except Exception as error:
            self.error = error
        except (KeyboardInterrupt, GeneratorExit):
            raise
        except BaseException as error:  # such as a handler's SystemExit or CancelledError
            self.error = RuntimeError(f"ended by {type(error).__name__}")
            self.error.__cause__ = error
        current_job.reset(token)
        self.is_done = True

    def check(self) -> None:
        if self.is_abandoned:
            raise TimeoutError("the runner has abandoned this transaction")

    def end_transaction(self) -> None:
        """Blocks. Cancels first, because a pooler forwards that only for a connected client."""
        if connection := self.connection:
            cancel_query(connection)
        # The cancelled transaction may have ended, and its connection be someone else's by now.
        if connection := self.connection:
            disconnect(connection)


current_job: ContextVar[Job | None] = ContextVar("idem_inbox.job", default=None)
