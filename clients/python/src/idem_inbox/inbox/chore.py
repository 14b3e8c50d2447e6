"""Decides when run_due() sweeps or retries, which several threads or tasks may ask at once."""
import threading
import time

from ..messages.log import log

HUNG_SECONDS = 60
MOST_RUNS = 3  # each hung one may hold a connection


class Chore:
    """Runs once at a time, unless the earlier runs seem to hang."""

    def __init__(self, consumer: str, name: str) -> None:
        self.name = name
        self._consumer = consumer
        self._lock = threading.Lock()
        self._runs: list[float] = []  # when each one started
        self._last = float("-inf")

    @property
    def is_running(self) -> bool:
        return bool(self._runs)

    def start(self, every: float) -> float | None:
        """Returns what to pass to end(), or None if no run is due."""
        with self._lock:
            now = time.monotonic()
            if now < self._last + (max(every, HUNG_SECONDS) if self._runs else every):
                return None
            self._last = now
            if self._runs:
                log.warning("consumer %a: %s has not ended after %.0f seconds; a handler or "
                            "publish may be hanging", self._consumer, self.name,
                            now - self._runs[0])
            if len(self._runs) == MOST_RUNS:
                return None
            self._runs.append(now)
            return now

    def end(self, started: float) -> None:
        with self._lock:
            self._runs.remove(started)
            self._last = time.monotonic()

    def hurry(self) -> None:
        self._last = float("-inf")
