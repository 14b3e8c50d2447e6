"""Keeps many of a sender's queues in flight, with one message each."""
import time
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial

from ..database.consumer import Consumer
from ..database.statements import interval
from ..database.transactions import Transactions
from ..messages.error_text import describe
from ..messages.errors import InvalidMessage, RunnerStopped
from ..messages.events import CauseLog, Event
from ..messages.types import Message, Outgoing
from ..runtime.interface import Runtime
from . import stored_form

MOST_BYTES = 16 * 2**20  # in flight; a take can exceed it by one message
LEASE_SECONDS = 15
RENEW_SECONDS = 5
QUICK_POLL_SECONDS = 0.04
SLOW_POLL_SECONDS = 0.5
RECENT_SECONDS = 30  # after a message, polls stay quick for this long
# A message may itself be what breaks the connection, so later losses count as its failures.
MOST_RELEASES = 3


@dataclass(eq=False)
class Lease:
    id: str
    try_number: int
    releases: int
    size: int
    renewed_at: float


class Dispatcher:
    """Only run() uses the database. What ends while it waits for an answer forms the next batch."""

    def __init__(self, sender: Consumer, transactions: Transactions, runtime: Runtime,
                 log: CauseLog, *, publish: Callable[[Outgoing], Awaitable[object]],
                 is_connected: Callable[[], bool], destinations: Sequence[str] | None,
                 concurrency: int) -> None:
        self._sender = sender
        self._transactions = transactions
        self._runtime = runtime
        self._log = log
        self._publish = publish
        self._is_connected = is_connected
        self._destinations = None if destinations is None else list(destinations)
        self._concurrency = concurrency
        self._leases: set[Lease] = set()  # until the database knows how they have ended
        self._confirmed: deque[Lease] = deque()
        self._interrupted: deque[Lease] = deque()
        self._failed: deque[tuple[Lease, Exception]] = deque()
        self._one_ended = runtime.signal()
        self._taken_at = time.monotonic()
        self.published = self.failures = 0

    async def run(self) -> None:
        """Returns when the service is stopping and nothing is in flight."""
        while self._leases or not self._transactions.is_stopping:
            self._log.flush()
            pause = SLOW_POLL_SECONDS
            with (self._log.catching(Event.WAITING_FOR_DATABASE),
                  self._transactions.outages.polling(self)):
                await self._settle()
                await self._renew()
                if self._is_connected() and not self._transactions.is_stopping:
                    await self._take()
                if time.monotonic() < self._taken_at + RECENT_SECONDS:
                    pause = QUICK_POLL_SECONDS
            await self._one_ended.wait(pause)

    async def _take(self) -> None:
        room = self._concurrency - len(self._leases)
        free_bytes = MOST_BYTES - sum(lease.size for lease in self._leases)
        if room <= 0 or free_bytes <= 0:
            return
        asked_at = time.monotonic()
        rows = await self._transactions.statement(
            self._sender.sql.unsent_lease, self._sender.name, room, interval(LEASE_SECONDS),
            free_bytes, self._destinations)
        for new_id, destination, body, headers, key, try_number, failures in rows:
            lease = Lease(new_id, try_number, releases=try_number - 1 - failures,
                          size=len(body or b"") + len(headers or ""), renewed_at=asked_at)
            self._leases.add(lease)
            self._taken_at = asked_at
            decode = partial(stored_form.to_ordered, new_id, destination, body, headers, key)
            self._runtime.spawn(partial(self._try, lease, decode))

    async def _try(self, lease: Lease, decode: Callable[[], Outgoing]) -> None:
        try:
            await self._publish(decode())
        except RunnerStopped:
            self._interrupted.append(lease)
        except Exception as error:
            if self._is_connected() or lease.releases >= MOST_RELEASES:
                self._failed.append((lease, error))
            else:
                self._interrupted.append(lease)
        else:
            self._confirmed.append(lease)
        self._one_ended.set()

    async def _settle(self) -> None:
        """An outcome stays in its list until it is stored, so an outage repeats no message."""
        sql, run = self._sender.sql, self._transactions.statement
        if batch := list(self._confirmed):
            await run(sql.sent, [lease.id for lease in batch])
            self._leases.difference_update(self._confirmed.popleft() for _ in batch)
            self.published += len(batch)
        if batch := list(self._interrupted):
            await run(sql.unsent_release, self._sender.name, *_ids_and_tries(batch))
            self._leases.difference_update(self._interrupted.popleft() for _ in batch)
        for lease, error in list(self._failed):
            again = not isinstance(error, InvalidMessage)
            await run(sql.unsent_report, self._sender.name, lease.id, lease.try_number,
                      describe(error), again)
            self._failed.popleft()
            self._leases.remove(lease)
            self.failures += 1
            self._log.report(Event.WILL_RETRY if again else Event.PARKED, error, Message(lease.id))

    async def _renew(self) -> None:
        now = time.monotonic()
        if batch := [lease for lease in self._leases if now > lease.renewed_at + RENEW_SECONDS]:
            await self._transactions.statement(self._sender.sql.unsent_renew, self._sender.name,
                                               *_ids_and_tries(batch), interval(LEASE_SECONDS))
            for lease in batch:
                lease.renewed_at = now


def _ids_and_tries(leases: Sequence[Lease]) -> tuple[list[str], list[int]]:
    return [lease.id for lease in leases], [lease.try_number for lease in leases]
