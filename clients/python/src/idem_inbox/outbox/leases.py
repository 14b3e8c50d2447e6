"""For the dispatcher and for sweep(): one transaction records what has ended, and takes more."""
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from functools import partial
from typing import Any, NamedTuple

from ..database.consumer import Consumer
from ..database.interface import Database
from ..database.statements import interval
from ..database.time_limits import Job
from ..runtime.interface import Signal
from .effect_record import NO_TRY
from .failures import Failure

LEASE_SECONDS = 15


class State(Enum):
    """A lease only moves down this list. dispatcher.py describes its life."""

    WAITING = auto()
    RUNNING = auto()
    ENDED = auto()
    RECORDING = auto()


@dataclass(eq=False, slots=True)
class Lease:
    """The first fields are the columns of a take."""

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
    effect: str | None = None  # of its take
    size: int = 0
    renewed_at: float = 0
    is_lost: bool = False  # another relay has taken it, or an operator has settled it
    started_at: float = 0
    is_overdue: bool = False
    ended_at: float = 0
    error: Exception | None = None  # with which it has ended
    job: Job = field(default_factory=Job)
    cancel: Callable[[], object] | None = None
    serial_waiter: Signal | None = None  # on which the next serial call waits for this one
    _lock: threading.Lock = field(default_factory=threading.Lock)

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


@dataclass
class Round:
    """What to tell the database, and what to ask of it."""

    confirmed: list[str] = field(default_factory=list)
    given_back: list[Lease] = field(default_factory=list)
    failed: list[tuple[Lease, Failure]] = field(default_factory=list)
    renewing: list[Lease] = field(default_factory=list)
    takes: list[Take] = field(default_factory=list)
    measures_age: bool = False

    def has_outcomes(self) -> bool:
        return bool(self.confirmed or self.given_back or self.failed)


@dataclass
class Answer:
    taken: dict[str | None, list[Lease]] = field(default_factory=dict)  # by Take.effect
    lost: set[str] = field(default_factory=set)
    oldest_unsent_seconds: float | None = None


def _ids_and_tries(leases: Sequence[Lease]) -> tuple[list[str], list[int]]:
    return [lease.id for lease in leases], [lease.try_number for lease in leases]


def _to_lock_first(asked: Round) -> list[str]:
    """Each statement locks its own messages in the order of their ids, as an operator's decisions
    do. Several statements would break that order, and could deadlock with a decision.
    """
    groups = [ids for ids in (asked.confirmed, [lease.id for lease in asked.given_back],
                              [lease.id for lease, _ in asked.failed],
                              [lease.id for lease in asked.renewing]) if ids]
    return [each for ids in groups for each in ids] if len(groups) > 1 else []


class LeaseStore:
    """older_than: for how many seconds a claim's unkeyed messages are left to its handler."""

    def __init__(self, sender: Consumer, transactions: Database, older_than: float, lease: float,
                 effects: Sequence[str], destinations: Sequence[str] | None) -> None:
        self._sender = sender
        self._transactions = transactions
        self._older_than = interval(older_than)
        self._lease = interval(lease)
        self._effects = list(effects)
        self._destinations = None if destinations is None else list(destinations)

    async def exchange(self, asked: Round) -> Answer:
        return await self._transactions.run_read_committed(partial(self._exchange, asked))

    async def _exchange(self, asked: Round, tx: Any) -> Answer:
        query, answer = partial(self._transactions.query, tx), Answer()
        sql, name = self._sender.sql, self._sender.name
        if ids := _to_lock_first(asked):
            await query(sql.unsent_renew, name, ids, [NO_TRY] * len(ids), interval(0))
        if asked.confirmed:  # first, so that the take finds the messages behind these
            await query(sql.sent, asked.confirmed)
        if asked.given_back:
            await query(sql.unsent_release, name, *_ids_and_tries(asked.given_back))
        if asked.failed:
            leases, failures = zip(*asked.failed, strict=True)
            await query(sql.unsent_report, name, *_ids_and_tries(leases),
                        *map(list, zip(*failures, strict=True)))
        if asked.renewing:
            held = await query(sql.unsent_renew, name, *_ids_and_tries(asked.renewing), self._lease)
            answer.lost = {lease.id for lease in asked.renewing} - {each for [each] in held}
        if asked.takes:
            rows = await query(sql.unsent_lease, *map(list, zip(*asked.takes, strict=True)), name,
                               self._older_than, self._lease, self._destinations, self._effects)
            for effect, *columns in rows:
                answer.taken.setdefault(effect, []).append(Lease(*columns))
        if asked.measures_age:
            [[answer.oldest_unsent_seconds]] = await query(sql.unsent_age, name)
        return answer
