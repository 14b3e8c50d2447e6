"""Decides which of a partition's records may run, and which offset may be committed."""
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any, NamedTuple

from ..messages.errors import UnstorableMessage
from ..messages.log import log
from ..messages.types import Message
from .kafka_records import to_message

# Added to each body's size, so that one limit bounds both the bytes and the number of records.
RECORD_WEIGHT = 4096
# Starting threads is slow on an overloaded machine, and polling must go on.
FILL_SECONDS = 0.1


class _Running(NamedTuple):
    record: Any
    handling: Future[None]


class Window:
    """One assignment of one partition. Only the polling thread uses it.

    At most `size` records past the committed offset are given to the runner. With a size of 4:

        offset   10 11       | 12       13       15       16      | 17 18
                 committed   | settled  running  settled  running | waiting

    Now 13 can be committed, and then 17 may run. Records are counted, because offsets have gaps.
    If the process dies, the record that killed it is therefore among the first `size` that the
    next owner reads. Those count as redelivered, so the runner stores them before it tries them.
    """

    def __init__(self, size: int, lingering: list[Future[None]]) -> None:
        """lingering: what the runner still has from an earlier assignment of the partition."""
        self._size = self._suspects = size
        self._lingering = lingering
        self._waiting: deque[Any] = deque()
        self._running: deque[_Running] = deque()
        self.uncommitted = 0  # how many records before next_offset
        self.next_offset = 0
        self.weight = 0
        self.is_paused = False

    @property
    def has_waiting(self) -> bool:
        return bool(self._waiting)

    @property
    def needs_commit(self) -> bool:
        return 2 * self.uncommitted >= self._size

    def add(self, record: Any) -> None:
        self._waiting.append(record)
        self.weight += len(record) + RECORD_WEIGHT

    def note_end(self) -> None:
        """Records after the partition's present end are newer than any previous owner."""
        self._suspects = min(self._suspects, len(self._waiting))

    def fill(self, submit: Callable[[Message], Future[None]], most_running: int) -> None:
        # Without this wait, each rebalance during an outage would add a window to the runner.
        self._lingering = [each for each in self._lingering if not each.done()]
        if self._lingering:
            return
        room = min(most_running, self._size - self.uncommitted)
        deadline = time.monotonic() + FILL_SECONDS
        while self._waiting and len(self._running) < room and time.monotonic() < deadline:
            record = self._waiting.popleft()
            message = to_message(record, redelivered=self._suspects > 0)
            self._suspects = max(0, self._suspects - 1)
            self._running.append(_Running(record, submit(message)))

    def advance(self) -> None:
        """Moves next_offset past the settled records at the front."""
        while self._running and self._running[0].handling.done():
            record, handling = self._running[0]
            if handling.cancelled():
                return
            if isinstance(handling.exception(), UnstorableMessage):
                log.error("skipped offset %d of %s [%d], which the database refuses to store",
                          record.offset(), record.topic(), record.partition())
            elif handling.exception():
                return
            self._running.popleft()
            self.weight -= len(record) + RECORD_WEIGHT
            self.uncommitted += 1
            self.next_offset = record.offset() + 1

    def unsettled(self) -> list[Future[None]]:
        return self._lingering + [each.handling for each in self._running]
