"""The sweep of a relay, or of a runner with effects, in which a slow message holds up no other."""
import time
from collections.abc import Sequence
from functools import partial
from typing import Any

from ..database.interface import Rows
from ..database.outages import Outages
from ..messages.events import CauseLog, Event
from ..messages.types import Message
from ..runtime.interface import Activities, Runtime, Signal
from .outbox import Outbox, sequence_of

MOST_SEQUENCES = 32
IN_ORDER_SECONDS = 0.5
RECORDING_SECONDS = 5  # by which a lease outlasts a publish


class OverlappingSweep:
    """The messages of one claim or stream form a sequence, which is published in order.

    A take's sequences run one after another while that is quick. After half a second, the rest
    start together, and the next take follows.
    """

    def __init__(self, outbox: Outbox, runtime: Runtime, activities: Activities, outages: Outages,
                 log: CauseLog) -> None:
        self._outbox = outbox
        self._runtime = runtime
        self._activities = activities
        self._outages = outages
        self._log = log
        self._running: set[Signal] = set()

    async def run(self, older_than: float) -> None:
        """Returns when nothing more is due, or there is no room for it."""
        outbox = self._outbox
        while not outbox.is_stopping and (room := MOST_SEQUENCES - len(self._running)):
            with self._outages.polling(self):
                rows = await outbox.take(room, older_than, outbox.timeout + RECORDING_SECONDS)
            if not rows:
                return
            await self._start_sequences(rows)

    async def _start_sequences(self, rows: Rows) -> None:
        sequences: dict[object, list[Sequence[Any]]] = {}
        for row in rows:
            *_, message_id, stream = row
            sequences.setdefault(sequence_of(message_id, stream), []).append(row)
        deadline = time.monotonic() + IN_ORDER_SECONDS
        for sequence in sequences.values():
            self._running.add(ended := self._runtime.signal())
            self._activities.spawn(partial(self._publish, sequence, ended))
            await ended.wait(max(0, deadline - time.monotonic()))

    async def _publish(self, sequence: Rows, ended: Signal) -> None:
        try:
            with self._log.catching(Event.SWEEPING_FAILED):
                for message_id, failure in (await self._outbox.publish_taken(sequence)).items():
                    self._log.report_unpublished(failure, Message(message_id))
        finally:
            self._running.discard(ended)
            ended.set()
