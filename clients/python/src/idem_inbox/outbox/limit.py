"""An effect's concurrency and rate, shared by all runners and relays that have that effect."""
import math
import threading
import time
from collections import deque
from collections.abc import Sequence


class Limit:
    """A place is reserved before its message is taken, so waiting for one is no try.

    With per_second=2, a call can begin when the last but one began a second ago. With 0.5, it can
    when the last one began two seconds ago. An attempt that has not got to its call counts as one
    that calls now, so that a slow database cannot bunch the calls.
    """

    def __init__(self, concurrency: int, per_second: float | None) -> None:
        self.concurrency = concurrency
        self._per_window = max(1, math.floor(per_second)) if per_second else concurrency
        self._window = self._per_window / per_second if per_second else 0
        self._lock = threading.Lock()
        self._reserved = 0
        self._running: set[object] = set()
        self._yet_to_call: set[object] = set()
        self._calls: deque[float] = deque()

    def reserve(self, wanted: int) -> int:
        """Before a take. Returns how many places it has got."""
        with self._lock:
            window_start = time.monotonic() - self._window
            while self._calls and self._calls[0] <= window_start:
                self._calls.popleft()
            free = min(self.concurrency - len(self._running),
                       self._per_window - len(self._calls) - len(self._yet_to_call))
            count = max(0, min(wanted, free - self._reserved))
            self._reserved += count
            return count

    def end_take(self, reserved: int, attempts: Sequence[object]) -> None:
        with self._lock:
            self._reserved -= reserved
            self._running.update(attempts)
            self._yet_to_call.update(attempts)

    def note_call(self, attempt: object) -> None:
        with self._lock:
            self._yet_to_call.discard(attempt)
            self._calls.append(time.monotonic())

    def release(self, attempt: object) -> None:
        with self._lock:
            self._running.discard(attempt)
            self._yet_to_call.discard(attempt)
