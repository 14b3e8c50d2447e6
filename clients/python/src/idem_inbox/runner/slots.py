"""Shares a runner's slots between the broker's deliveries and the letters that are due."""
import math
import threading
from collections import OrderedDict
from collections.abc import Callable

from ..messages.errors import RunnerStopped
from ..runtime.interface import Signal


class Slots:
    """Letters get all idle slots, but at most half while deliveries wait.

    The retry loop reserves slots before it takes letters. While its takes come back full, slots
    that become free are set aside for it, so that the next take is a batch too. With 10 slots and
    a busy broker, 5 run deliveries, and 5 run letters or are set aside. A single slot alternates.
    """

    def __init__(self, count: int, signal: Callable[[], Signal]) -> None:
        self.count = count
        self._half = count // 2
        self._signal = signal
        self._lock = threading.Lock()
        self._free = count
        self._waiting: OrderedDict[Signal, float] = OrderedDict()  # and until when each waits
        self._dismissed: set[Signal] = set()
        self._for_letters = 0  # running, reserved or set aside
        self._set_aside = 0
        self._letters_wait = False
        self._freed = signal()
        self._is_closed = False

    async def acquire(self, until: float = math.inf) -> bool:
        """For a delivery. They are served in order. Returns False after dismiss_overdue()."""
        with self._lock:
            if self._is_closed:
                raise RunnerStopped
            if self._free:
                self._free -= 1
                return True
            self._waiting[turn := self._signal()] = until
        try:
            await turn.wait(None)
        except BaseException:
            with self._lock:
                if self._waiting.pop(turn, None) is None and not self._was_dismissed(turn):
                    self._hand_on(was_for_letter=False)
            raise
        if self._is_closed:
            raise RunnerStopped
        return not self._was_dismissed(turn)

    def dismiss_overdue(self, now: float) -> None:
        """For an outage. If each waiter checked for one, a large batch would do little else."""
        with self._lock:
            for turn in [each for each, until in self._waiting.items() if until <= now]:
                del self._waiting[turn]
                self._dismissed.add(turn)
                turn.set()

    def release(self, was_for_letter: bool = False) -> None:
        with self._lock:
            self._hand_on(was_for_letter)

    async def reserve(self) -> int:
        """For letters. Waits for at least one slot, and returns how many it got; 0 once closed."""
        while True:
            with self._lock:
                if self._is_closed:
                    return 0
                # A mere poll leaves some, so that a slow one does not hold up deliveries.
                idle = self._free if self._letters_wait else min(self._free, self._half or 1)
                self._free -= idle
                self._for_letters += idle
                count, self._set_aside = self._set_aside + idle, 0
                if count:
                    return count
                self._letters_wait = True
            await self._freed.wait(None)

    def end_take(self, unused: int) -> None:
        with self._lock:
            self._letters_wait = not unused
            if unused:
                count, self._set_aside = self._set_aside + unused, 0
                for _ in range(count):
                    self._hand_on(was_for_letter=True)

    def close(self) -> None:
        with self._lock:
            self._is_closed = True
            self._freed.set()
            while self._waiting:
                self._waiting.popitem(last=False)[0].set()

    def _was_dismissed(self, turn: Signal) -> bool:
        is_dismissed = turn in self._dismissed
        self._dismissed.discard(turn)
        return is_dismissed

    def _hand_on(self, was_for_letter: bool) -> None:
        self._for_letters -= was_for_letter
        letters_share = self._half or not was_for_letter
        if self._waiting and not (self._letters_wait and self._for_letters < letters_share):
            self._waiting.popitem(last=False)[0].set()
            return
        if self._waiting:
            self._for_letters += 1
            self._set_aside += 1
        else:
            self._free += 1
        if self._letters_wait:
            self._freed.set()
