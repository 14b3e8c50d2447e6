"""The runner's interface for asyncio. Its methods are those of SyncRunner."""
import asyncio
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Self

from ..inbox.asynchronous import Awaiting
from ..inbox.transactions import Db, T, Tx
from ..database.job import Job, Signal
from ..messages.types import Message
from .lifecycle import RunnerCore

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


class AsyncRunnerBase(RunnerCore[Db, Tx], Awaiting[Db, Tx]):
    _is_async = True

    async def start(self) -> None:
        await self._start()

    async def handle(self, message: Message) -> None:
        await self._accept(message, only_store=False)

    async def receive(self, message: Message) -> None:
        await self._accept(message, only_store=True)

    async def stop(self) -> None:
        await self._stop()

    async def __aenter__(self) -> Self:
        try:
            await self.start()
        except BaseException:
            await self.stop()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    def _signal(self) -> Signal:
        return TaskSignal()

    def _spawn(self, work: Callable[[], Awaitable[None]]) -> None:
        start_task(work())

    def _launch(self, job: Job) -> None:
        async def run() -> None:
            await job.run()
            job.ended.set()

        job.cancel = start_task(run()).cancel

    async def _unblocked(self, call: Callable[[], None]) -> None:
        # In a thread of its own, because hung handlers may have filled the default executor.
        loop, done = asyncio.get_running_loop(), TaskSignal()

        def run() -> None:
            call()
            with suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(done.set)

        threading.Thread(target=run, name="idem_inbox cancel", daemon=True).start()
        await done.wait(None)

    async def _release(self, job: Job) -> None:
        assert job.loan
        await self._resolve(job.loan.release())
