"""A semaphore for either runtime, with priority for urgent waiters."""
import threading
from collections import deque
from collections.abc import Callable

from .interface import Signal


class Permits:
    def __init__(self, count: int, signal: Callable[[], Signal]) -> None:
        self._free = count
        self._signal = signal
        self._lock = threading.Lock()
        self._urgent: deque[Signal] = deque()
        self._others: deque[Signal] = deque()
        self._served: set[Signal] = set()

    async def acquire(self, seconds: float | None = None, is_urgent: bool = True) -> bool:
        """Returns False if the time has run out."""
        with self._lock:
            if self._free:
                self._free -= 1
                return True
            queue = self._urgent if is_urgent else self._others
            queue.append(turn := self._signal())
        try:
            await turn.wait(seconds)
        except BaseException:
            if self._leave(queue, turn):
                self.release()
            raise
        return self._leave(queue, turn)

    def release(self) -> None:
        with self._lock:
            if queue := self._urgent or self._others:
                self._served.add(turn := queue.popleft())
                turn.set()
            else:
                self._free += 1

    def _leave(self, queue: deque[Signal], turn: Signal) -> bool:
        """Returns whether this waiter has been given a permit."""
        with self._lock:
            if turn in self._served:
                self._served.remove(turn)
                return True
            queue.remove(turn)
            return False
