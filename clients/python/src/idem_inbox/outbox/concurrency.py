"""Decides how many messages the dispatcher holds, and so how many calls it makes at once."""
import math
from collections.abc import Callable

from .destinations import Destinations
from .leases import Lease, Take

MOST_BYTES = 16 * 2**20  # under one limit; a take can exceed it by one message
LARGEST_TAKE = 250  # so that one batch is published while the database works on the next
MOST_SERIAL = 32
# How many keyed messages the application's publish function gets at once, by default.
KEYED_IN_THREADS, KEYED_IN_TASKS = 100, 500


class ConcurrencyLimit:
    """The dispatcher has one for each effect, and one for the publisher.

    Unless the application has asked for concurrency, the messages without a key are serial: their
    calls run one after another. If a take's calls have not ended within serial_timeout seconds, the
    rest start together. With 32 calls of 50 ms and half a second, ten run alone and 22 overlap.

    So serial calls only overlap less, and the application's function must still be thread-safe.
    Node.js limits the same calls by another algorithm, in clients/node/src/outbox/throttle.ts.

    effect: its name, or None for the publisher.
    """

    def __init__(self, effect: str | None, destinations: Destinations, *, is_async: bool,
                 slots: int, publish_concurrency: int | None, serial_timeout: float) -> None:
        self.effect = effect
        self._destinations = destinations
        self._slots = slots
        self._has_serial_timeout = serial_timeout < math.inf
        self._shared = None if effect is None else destinations.effects.limits.get(effect)

        if self._shared:
            size, has_serial_calls = self._shared.concurrency, False
        elif effect is not None:
            size, has_serial_calls = MOST_SERIAL, True
        elif publish_concurrency:
            size, has_serial_calls = publish_concurrency, False
        elif destinations.packaged:
            size, has_serial_calls = destinations.packaged.broker.concurrency, False
        else:
            size, has_serial_calls = KEYED_IN_TASKS if is_async else KEYED_IN_THREADS, True
        self._free = size
        self._free_bytes = MOST_BYTES
        self._has_serial_calls = has_serial_calls
        self._serial: set[Lease] = set()
        self._most_serial = MOST_SERIAL  # not counting those that are overdue
        self._expects_keys = False  # the last take had no serial message

    def reserve(self, wake: Callable[[], None]) -> Take | None:
        """Returns what may be taken now. end_take() must follow a take."""
        # The slots hand a failing effect's messages over. Until that backlog is gone, its calls
        # overlap no more than they would have there.
        if self._is_failing():
            self._most_serial = self._slots
        count = min(self._free, LARGEST_TAKE) if self._free_bytes > 0 else 0
        if self._has_serial_calls and not self._expects_keys:
            count = min(count, self._free_serial())
            # Taken one by one, they would never reach the timeout, however slow they were.
            if self._has_serial_timeout and not all(lease.started_at for lease in self._serial):
                count = 0
        if self._shared and count:
            count = self._shared.reserve(count, wake)
        return Take(self.effect, count, self._free_bytes) if count else None

    def end_take(self, take: Take, leases: list[Lease]) -> None:
        if self._shared:
            self._shared.end_take(take.how_many, [lease.job for lease in leases])
        if leases:
            self._free -= len(leases)
            self._free_bytes -= sum(lease.size for lease in leases)
            self._expects_keys = not any(map(self.is_serial, leases))

    def note_backlog_gone(self) -> None:
        if not self._is_failing():
            self._most_serial = MOST_SERIAL

    def is_serial(self, lease: Lease) -> bool:
        return self._has_serial_calls and not lease.has_key

    def admit_serial(self, lease: Lease) -> bool:
        """Returns False if there are too many, as when a take has expected keys."""
        if not self._free_serial():
            return False
        self._serial.add(lease)
        return True

    def release(self, lease: Lease) -> None:
        self._free += 1
        self._free_bytes += lease.size
        self._serial.discard(lease)
        if self._shared:
            self._shared.release(lease.job)

    def _is_failing(self) -> bool:
        return self.effect is not None and self._destinations.is_failing(self.effect)

    def _free_serial(self) -> int:
        overdue = sum(lease.is_overdue for lease in self._serial)
        return max(0, min(MOST_SERIAL, self._most_serial + overdue) - len(self._serial))
