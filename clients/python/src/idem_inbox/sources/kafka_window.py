"""Decides which of a partition's records may run, and which offset may be committed."""
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any, NamedTuple

from confluent_kafka import KafkaException

from ..messages.errors import UnstorableMessage
from ..messages.log import log
from ..messages.types import Message
from .kafka_internals import read_headers
from .kafka_records import to_message
from .kafka_rewind import RewindGuard

# Added to their sizes, so that one limit bounds both the bytes and the number of records.
RECORD_WEIGHT, HEADER_WEIGHT = 1024, 100
# Starting threads is slow on an overloaded machine, and polling must go on.
FILL_SECONDS = 0.1


def epoch_of(position: Any) -> int | None:
    """The leader epoch of a record or a committed offset. Clients before 2.1 know none."""
    epoch = getattr(position, "leader_epoch", None)
    known: int | None = epoch() if callable(epoch) else epoch
    return known


def _weight_of(record: Any) -> int:
    headers = sum(HEADER_WEIGHT + len(name) + len(value or b"")
                  for name, value in read_headers(record) or ())
    return RECORD_WEIGHT + len(record) + len(record.key() or b"") + headers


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

    def __init__(self, size: int, lingering: list[Future[None]], guard: RewindGuard) -> None:
        """lingering: what the runner still has from an earlier assignment of the partition."""
        self._size = self._suspects = size
        self._lingering, self._guard = lingering, guard
        self._is_started = False
        self._end: int | None = None  # of the partition, if no record has come since
        self._waiting: deque[Any] = deque()
        self._running: deque[_Running] = deque()
        self.uncommitted = 0  # how many records before next_offset
        self.next_offset = 0
        self.epoch: int | None = None  # of the last record before next_offset
        self.is_past_markers = False  # which may belong to a later epoch
        self._before_rewind: tuple[int, int | None] | None = None  # next_offset and epoch
        self.weight = 0
        self.is_paused = False

    @property
    def has_waiting(self) -> bool:
        return bool(self._waiting)

    @property
    def needs_commit(self) -> bool:
        return 2 * self.uncommitted >= self._size

    @property
    def needs_start(self) -> bool:
        """The client accepts a seek only once it has begun to fetch."""
        return not self._is_started and (self.has_waiting or self._end is not None)

    def start(self, committed: int, epoch: int | None, seek: Callable[[], None]) -> None:
        """Nothing runs before this call. committed is negative if the group has no offset.

        A new leader may have replaced the records before that offset. The client checks this at
        a seek, but not at an assignment. A first record of the same epoch proves that it has not.
        """
        if committed > 0 and epoch is not None:
            first = self._waiting[0] if self._waiting else None
            if first is None or (first.offset(), epoch_of(first)) != (committed, epoch):
                seek()
                self._waiting.clear()
                self.weight, self._end, self._suspects = 0, None, self._size
        self._guard.continue_at(committed)
        self.next_offset, self.epoch, self._is_started = max(0, committed), epoch, True

    def add(self, record: Any) -> None:
        self._waiting.append(record)
        self.weight += _weight_of(record)
        self._end = None

    def note_end(self, offset: int) -> None:
        """Records after the partition's present end are newer than any previous owner."""
        self._suspects = min(self._suspects, len(self._waiting))
        self._end = offset

    def fill(self, submit: Callable[[Message], Future[None]], most_running: int) -> None:
        # Without this wait, each rebalance during an outage would add a window to the runner.
        self._lingering = [each for each in self._lingering if not each.done()]
        if self._lingering or not self._is_started:
            return
        room = min(most_running, self._size - self.uncommitted)
        deadline = time.monotonic() + FILL_SECONDS
        while self._waiting and len(self._running) < room and time.monotonic() < deadline:
            if not self._admits(self._waiting[0]):
                return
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
            self.weight -= _weight_of(record)
            self.uncommitted += 1
            if self._before_rewind and record.offset() >= self._before_rewind[0]:
                self._before_rewind = None
            elif record.offset() < self.next_offset:
                self._before_rewind = self._before_rewind or (self.next_offset, self.epoch)
            self.next_offset = record.offset() + 1
            self.epoch, self.is_past_markers = epoch_of(record), False
        if self._is_started and self._end is not None and not self.weight:
            self._move_to_end(self._end)

    def unsettled(self) -> list[Future[None]]:
        return self._lingering + [each.handling for each in self._running]

    def _admits(self, record: Any) -> bool:
        """After a refusal, an offset within the rewind would let a restart go on unchecked."""
        try:
            return self._guard.admits(record)
        except KafkaException:
            self._running.clear()
            if self._before_rewind:
                self.next_offset, self.epoch = self._before_rewind
                self.uncommitted = 1
            raise

    def _move_to_end(self, end: int) -> None:
        """Passes transaction markers and aborted records, or follows a log that has shrunk."""
        self._end = self._before_rewind = None
        self._guard.continue_at(end)
        if end < self.next_offset:
            self.epoch = None
        if end != self.next_offset:
            self.next_offset, self.is_past_markers = end, True
            self.uncommitted = max(1, self.uncommitted)
