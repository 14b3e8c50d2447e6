"""The runtime for asyncio."""
import asyncio
import inspect
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, TypeVar

from ..messages.errors import UsageError
from .interface import Runtime, Signal

T = TypeVar("T")

_tasks: set[asyncio.Future[Any]] = set()  # the event loop keeps only weak references


def start_task(work: Awaitable[T]) -> asyncio.Future[T]:
    task = asyncio.ensure_future(work)
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)
    return task


class TaskSignal:
    """A bare future costs less than an Event."""

    _is_set = False
    _waiter: asyncio.Future[None] | None = None

    def set(self) -> None:
        self._is_set = True
        if self._waiter and not self._waiter.done():
            self._waiter.set_result(None)

    async def wait(self, seconds: float | None) -> None:
        loop = asyncio.get_running_loop()
        timer = None if seconds is None else loop.call_later(seconds, self.set)
        try:
            if not self._is_set:
                self._waiter = loop.create_future()
                await self._waiter
        finally:
            self._is_set = False
            if timer:
                timer.cancel()


class TaskRuntime(Runtime):
    is_async = True

    def _check_result(self, result: object) -> None:
        if not inspect.isawaitable(result):
            raise UsageError("the callback returned nothing to await; define it with async def")

    def result(self, returned: Awaitable[Any]) -> Awaitable[Any]:
        return returned

    async def enter(self, manager: Any) -> Any:
        return await manager.__aenter__()

    async def exit(self, manager: Any, error: BaseException | None) -> None:
        if error is None:
            await manager.__aexit__(None, None, None)
        else:
            await manager.__aexit__(type(error), error, error.__traceback__)

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def signal(self) -> Signal:
        return TaskSignal()

    def spawn(self, work: Callable[[], Awaitable[None]]) -> None:
        start_task(work())

    def launch(self, work: Callable[[], Awaitable[bool]], ended: Signal,
               is_transaction: bool) -> Callable[[], object]:
        async def run() -> None:
            await work()
            ended.set()

        return start_task(run()).cancel

    async def unblocked(self, call: Callable[[], None]) -> None:
        # In a thread of its own, because hung handlers may have filled the default executor.
        loop, done = asyncio.get_running_loop(), TaskSignal()

        def run() -> None:
            call()
            with suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(done.set)

        threading.Thread(target=run, name="idem_inbox cancel", daemon=True).start()
        await done.wait(None)

    def close(self) -> None:
        """Tasks end by themselves."""
