"""Slows the deliveries of a key while its line is moving, so that the line gets shorter.

Storing is faster than handling, so one failure would otherwise move all of a busy key's traffic
into the database for good. Waiting for the whole line would not do either, because the key's
deliveries would fill the broker's prefetch window and stop all other keys. So one delivery joins
the line for every two letters that leave it.

A line is moving from a letter's success until a failure, or until the next success is overdue.
Any replica may take its letters, so the runner also looks up those that it has stored itself.
"""
import threading
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

LETTERS_PER_DELIVERY = 2
STALL_SECONDS = 2  # in addition to twice the time of the line's latest try
FIRST_PAUSE = 0.005
LOOKUP_SECONDS = 0.25
LOOKUP_SIZE = 100
# Nothing reports the end of a line that went idle, so after this many lines and ids, all are
# forgotten. A line that still moves is found again at its next success.
MOST_REMEMBERED = 20_000


@dataclass(slots=True)
class Line:
    ids: list[str] = field(default_factory=list)  # of the open letters that deliveries have added
    credit: int = 0  # letters that have left, and for which no delivery has joined yet
    running: int = 0  # tries in this process
    try_seconds: float = 0
    moves_until: float = float("-inf")
    looked_up_at: float = field(default_factory=time.monotonic)

    def advance(self, last_closed: str) -> None:
        """If this process has not stored that letter, it counts as one from further ahead."""
        if last_closed in self.ids:
            count = self.ids.index(last_closed) + 1
            del self.ids[:count]
        else:
            count = 1
        self.credit = self.credit + count if self.ids else 0
        self.moves_until = time.monotonic() + STALL_SECONDS + 2 * self.try_seconds


class Pacing:
    def __init__(self, count_closed: Callable[[str, list[str]], Awaitable[int]],
                 sleep: Callable[[float], Awaitable[None]]) -> None:
        """count_closed tells how many of a key's given letters precede the first open one."""
        self._count_closed = count_closed
        self._sleep = sleep
        self._lock = threading.Lock()
        self._lines: dict[str, Line] = {}
        self._remembered = 0
        self._hurried: Counter[str] = Counter()

    async def wait(self, key: str, refuse_if_stopping: Callable[[], None]) -> None:
        """For the first delivery of a lane."""
        pause = FIRST_PAUSE
        while line := self._line_without_credit(key):
            if not line.running and time.monotonic() >= line.looked_up_at + LOOKUP_SECONDS:
                await self._look_up(key, line)
            elif time.monotonic() < line.moves_until:
                await self._sleep(pause)
                pause = min(2 * pause, LOOKUP_SECONDS)
            else:
                return
            refuse_if_stopping()

    @contextmanager
    def hurrying(self, key: str) -> Iterator[None]:
        """For a webhook, which waits in the lane behind the key's deliveries."""
        with self._lock:
            self._hurried[key] += 1
        try:
            yield
        finally:
            with self._lock:
                self._hurried[key] -= 1
                if not self._hurried[key]:
                    del self._hurried[key]

    def note_joined(self, key: str, message_id: str) -> None:
        with self._lock:
            line = self._remember(key)
            line.ids.append(message_id)
            line.credit = max(0, line.credit - LETTERS_PER_DELIVERY)

    def note_no_line(self, key: str) -> None:
        """A delivery was tried directly. If it failed, its new line has yet to move."""
        with self._lock:
            self._lines.pop(key, None)

    def begin_try(self, key: str, message_id: str) -> Callable[[bool], None]:
        """Returns the function to call at the letter's end, with whether it has succeeded."""
        began = time.monotonic()
        with self._lock:
            line = self._remember(key)
            line.running += 1

        def end_try(succeeded: bool) -> None:
            with self._lock:
                line.running -= 1
                if succeeded:
                    line.try_seconds = time.monotonic() - began
                    line.advance(message_id)
                else:
                    line.moves_until = float("-inf")

        return end_try

    def _line_without_credit(self, key: str) -> Line | None:
        line = self._lines.get(key)
        if line and line.ids and line.credit < LETTERS_PER_DELIVERY and key not in self._hurried:
            return line
        return None

    async def _look_up(self, key: str, line: Line) -> None:
        ids = line.ids[:LOOKUP_SIZE]
        closed = await self._count_closed(key, ids)
        with self._lock:
            line.looked_up_at = time.monotonic()
            if closed and ids[closed - 1] in line.ids:
                line.advance(ids[closed - 1])

    def _remember(self, key: str) -> Line:
        if self._remembered == MOST_REMEMBERED:
            self._lines, self._remembered = {}, 0
        self._remembered += 1
        return self._lines.setdefault(key, Line())
