"""The runtime for asyncio."""
import asyncio
import inspect
import threading
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, suppress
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
    __slots__ = ("_event",)

    def __init__(self) -> None:
        self._event = asyncio.Event()

    def set(self) -> None:
        self._event.set()

    async def wait(self, seconds: float | None) -> None:
        timer = None
        if seconds is not None:
            timer = asyncio.get_running_loop().call_later(seconds, self._event.set)
        try:
            await self._event.wait()
        finally:
            self._event.clear()
            if timer:
                timer.cancel()


class TaskRuntime(Runtime):
    is_async = True

    def _check_result(self, result: object) -> None:
        if not inspect.isawaitable(result):
            raise UsageError("the callback returned nothing to await; define it with async def")

    def result(self, returned: Awaitable[Any]) -> Awaitable[Any]:
        return returned

    async def enter(self, stack: AsyncExitStack, manager: Any) -> Any:
        return await stack.enter_async_context(manager)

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
