"""An outgoing message that a sweeper has taken."""
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import NamedTuple

from ..database.time_limits import Job
from ..messages.errors import RunnerStopped
from ..runtime.interface import Signal
from .effect_record import MessageGone


class State(Enum):
    """A lease only moves down this list. dispatcher.py describes its life."""

    WAITING = auto()
    RUNNING = auto()
    ENDED = auto()
    RECORDING = auto()


@dataclass(eq=False, slots=True)
class Lease:
    """The first fields are the columns of a take."""

    effect: str | None  # of its take
    id: str
    try_number: int
    failures: int
    message_id: str
    destination: str
    body: bytes | memoryview | None
    headers: str | None
    has_key: bool
    stored_reason: str | None

    state: State = State.WAITING
    size: int = 0
    renewed_at: float = 0
    is_lost: bool = False  # another relay has taken it, or an operator has settled it
    started_at: float = 0
    is_overdue: bool = False
    ended_at: float = 0
    error: Exception | None = None  # with which it has ended
    is_deleted: bool = False  # by its effect
    is_parked: bool = False  # by the report of its failure, if that has committed
    job: Job = field(default_factory=Job)
    cancel: Callable[[], object] | None = None
    serial_waiter: Signal | None = None  # on which the next serial call waits for this one
    _lock: threading.Lock = field(default_factory=threading.Lock)

    @property
    def failure(self) -> Exception | None:
        """Its error, unless that only says to give the lease back."""
        return None if isinstance(self.error, RunnerStopped | MessageGone) else self.error

    def is_open(self) -> bool:
        return self.state in (State.WAITING, State.RUNNING)

    def begin(self) -> None:
        self.started_at = time.monotonic()
        with self._lock:
            if self.state is State.WAITING:
                self.state = State.RUNNING

    def end(self, error: Exception | None) -> bool:
        """Returns whether this call was the first. A result and its timeout may race to end it."""
        with self._lock:
            if not self.is_open():
                return False
            self.error, self.ended_at = error, time.perf_counter()
            self.state = State.ENDED
            return True


class Take(NamedTuple):
    effect: str | None
    how_many: int
    most_bytes: int
