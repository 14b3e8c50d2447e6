"""Keeps track of what stop() has to wait for."""
import time
from collections.abc import Awaitable, Callable

from ..runtime.interface import Runtime


class Activities:
    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._running: set[object] = set()

    async def run(self, work: Callable[[], Awaitable[object]]) -> None:
        self._running.add(work)
        try:
            await work()
        finally:
            self._running.discard(work)

    def spawn(self, work: Callable[[], Awaitable[None]]) -> None:
        self._running.add(work)  # before it starts
        self._runtime.spawn(lambda: self.run(work))

    async def wait_until_idle(self, seconds: float) -> None:
        deadline = time.monotonic() + seconds
        while self._running and time.monotonic() < deadline:
            await self._runtime.sleep(0.01)
