"""Makes a fresh delivery wait until the redeliveries stored before it have been tried.

After a restart, say that 1 and 2 are redelivered, and so stored, and that 3 is fresh. With a key, 3
would be stored behind them. Storing is faster than handling, so 4, 5 and the broker's whole backlog
would follow it into the database. With one slot and no key, 3 would overtake them.
"""
import threading
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from ..runtime.interface import Signal
from .lanes import UNKEYED, lane_of

# The database keeps a key's order anyway, so that wait may end when nothing moves.
STALL_SECONDS = 5


@dataclass
class Backlog:
    ended: Signal  # only the first of a lane waits
    may_inherit: bool = False  # an earlier process may have left further redeliveries
    stored: int = 0
    is_quiet: bool = False  # nothing was stored or tried since the current take began


class CatchUp:
    def __init__(self, slots: int, signal: Callable[[], Signal]) -> None:
        self._slots = slots
        self._signal = signal
        self._lock = threading.Lock()
        self._backlogs = {UNKEYED: Backlog(signal(), may_inherit=True)} if slots == 1 else {}
        self._running: list[str | None] = []  # the lanes of the letters that are being tried
        self._progressed_at = 0.0
        self._is_closed = False

    async def wait(self, lane: str) -> None:
        while (backlog := self._backlogs.get(lane)) and not self._is_closed:
            if lane == UNKEYED:
                await backlog.ended.wait(None)
            elif (seconds := self._progressed_at + STALL_SECONDS - time.monotonic()) > 0:
                await backlog.ended.wait(seconds)
            else:
                self.give_up(lane)

    def note_stored(self, lane: str) -> None:
        with self._lock:
            backlog = self._backlogs.setdefault(lane, Backlog(self._signal()))
            backlog.stored += 1
            self._note_progress(backlog)

    def begin_take(self) -> None:
        with self._lock:
            for backlog in self._backlogs.values():
                backlog.is_quiet = True

    def end_take(self, keys: Iterable[str | None], is_short: bool) -> None:
        """A short take got all that was due, so a lane that was quiet has nothing to wait for.

        Another process has its letters, or they are behind one that has failed.
        """
        with self._lock:
            self._running += [lane_of(key, self._slots) for key in keys]
            if is_short:
                for lane, backlog in list(self._backlogs.items()):
                    if backlog.is_quiet and lane not in self._running:
                        self._end(lane)

    def note_tried(self, key: str | None, succeeded: bool, was_redelivery: bool) -> None:
        lane = lane_of(key, self._slots)
        with self._lock:
            self._running.remove(lane)
            if lane is None or (backlog := self._backlogs.get(lane)) is None:
                return
            self._note_progress(backlog)
            if backlog.may_inherit:
                backlog.may_inherit = was_redelivery
            else:
                backlog.stored -= 1
            if not succeeded or not (backlog.may_inherit or backlog.stored):
                self._end(lane)

    def give_up(self, lane: str) -> None:
        with self._lock:
            self._end(lane)

    def close(self) -> None:
        with self._lock:
            self._is_closed = True
            for lane in list(self._backlogs):
                self._end(lane)

    def _note_progress(self, backlog: Backlog) -> None:
        backlog.is_quiet = False
        self._progressed_at = time.monotonic()

    def _end(self, lane: str) -> None:
        if backlog := self._backlogs.pop(lane, None):
            backlog.ended.set()
