"""What differs between threads and asyncio.

The package's logic is written once, as coroutines. With threads, everything that they await blocks
instead of suspending, so they need no event loop.
"""
import sys
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from typing import Any, Protocol, TypeVar

from ..messages.errors import NO_COMMIT, UsageError, error_before_rollback, is_refused_commit

T = TypeVar("T")


class Signal(Protocol):
    """Wakes one waiter, now or when it next waits."""

    def set(self) -> None: ...

    async def wait(self, seconds: float | None) -> None: ...


class Runtime(ABC):
    is_async: bool

    async def call(self, callback: Callable[..., object], *arguments: object) -> object:
        """Runs one of the application's callbacks."""
        unrelated = sys.exception()  # which our own caller may be handling
        try:
            result = callback(*arguments)
            self._check_result(result)
            return await self.result(result)
        except Exception as error:
            # psycopg and Django refuse the rollback() of a handler that was about to rethrow.
            pending = error_before_rollback(error)
            if pending is not None and pending is not unrelated and not is_refused_commit(pending):
                raise pending from pending.__cause__
            if is_refused_commit(error):
                raise UsageError(NO_COMMIT) from error
            # Without a deeper frame, the callback was never entered.
            if isinstance(error, TypeError) and not getattr(error.__traceback__, "tb_next", None):
                raise UsageError(f"cannot call the callback: {error}") from error
            raise

    @abstractmethod
    def _check_result(self, result: object) -> None:
        """Refuses a callback that was written for the other runtime."""

    @abstractmethod
    def result(self, returned: Any) -> Awaitable[Any]:
        """Completes a call of a library that has the same method for both runtimes."""

    @abstractmethod
    async def enter(self, manager: Any) -> Any:
        """Enters such a library's context manager."""

    @abstractmethod
    async def exit(self, manager: Any, error: BaseException | None) -> None:
        """Leaves it. The manager cannot suppress the error."""

    @abstractmethod
    async def sleep(self, seconds: float) -> None: ...

    @abstractmethod
    def signal(self) -> Signal: ...

    @abstractmethod
    def spawn(self, work: Callable[[], Awaitable[None]]) -> None:
        """Runs it in the background."""

    @abstractmethod
    def launch(self, work: Callable[[], Awaitable[bool]], ended: Signal,
               is_transaction: bool) -> Callable[[], object] | None:
        """Runs it in a copy of the caller's context. Returns what cancels it, if anything can.

        work returns whether its thread may be used again.
        """

    @abstractmethod
    async def unblocked(self, call: Callable[[], None]) -> None:
        """Waits for a blocking call, without holding up anything else."""

    @abstractmethod
    def close(self) -> None: ...


class Activities:
    """Keeps track of what stop() has to wait for."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._running: set[object] = set()

    async def run(self, work: Callable[[], Awaitable[T]]) -> T:
        self._running.add(work)
        try:
            return await work()
        finally:
            self._running.discard(work)

    def spawn(self, work: Callable[[], Awaitable[None]]) -> None:
        self._running.add(work)  # before it starts
        self._runtime.spawn(lambda: self.run(work))

    async def wait_until_idle(self, seconds: float) -> None:
        deadline = time.monotonic() + seconds
        while self._running and time.monotonic() < deadline:
            await self._runtime.sleep(0.01)
