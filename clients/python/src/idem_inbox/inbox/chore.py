"""Decides when run_due() sweeps or retries, which several threads or tasks may ask at once."""
import threading
import time
from collections.abc import Awaitable, Callable

from ..messages.log import log

HUNG_SECONDS = 60
MOST_RUNS = 3  # each hung one may hold a connection


class Chore:
    """Runs once at a time, unless the earlier runs seem to hang."""

    def __init__(self, consumer: str, name: str) -> None:
        self.name = name
        self._consumer = consumer
        self._lock = threading.Lock()
        self.runs: list[float] = []  # when each one started
        self._last = float("-inf")

    async def run(self, every: float, work: Callable[[], Awaitable[int]]) -> int:
        """Returns the work's count, or 0 if no run is due."""
        with self._lock:
            now = time.monotonic()
            if now < self._last + (max(every, HUNG_SECONDS) if self.runs else every):
                return 0
            self._last = now
            if self.runs:
                log.warning("consumer %a: %s has not ended after %.0f seconds; a handler or "
                            "publish may be hanging", self._consumer, self.name,
                            now - self.runs[0])
            if len(self.runs) == MOST_RUNS:
                return 0
            self.runs.append(now)
        try:
            return await work()
        finally:
            with self._lock:
                self.runs.remove(now)
                self._last = time.monotonic()

    def hurry(self) -> None:
        self._last = float("-inf")
