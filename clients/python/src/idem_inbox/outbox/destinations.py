"""Gives an outgoing message to its effect, or else to the publisher, and notes how that ends."""
import asyncio
import threading
import time
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Protocol

from ..database.time_limits import Job, TimeLimits
from ..messages import tracing
from ..messages.returned import Nothing, require_nothing
from ..messages.types import Outgoing
from ..runtime.interface import Runtime
from .effect_record import Hold
from .effects import Effects

# A destination is failing once calls have been failing there for this long in all, and none has
# succeeded. Quick failures cost a handler's slot nothing, so they hardly count.
FAILING_SECONDS = 5
MOST_DESTINATIONS = 1000


@dataclass(frozen=True)
class Counts:
    """A message that is tried again counts once for each try."""

    succeeded: int
    failed: int


@dataclass(frozen=True)
class OutboxMetrics:
    """What outbox_metrics() returns. The counts are this runner's or relay's, since its creation.

    dropped: how many of the published messages RabbitMQ had no queue for, with mandatory=False.
    oldest_unsent_seconds: for all processes, as of at most a few seconds ago. It is None until it
        has been measured.
    parked: how many of the failed publishes and effects were parked, and so are not tried again.
    """

    publishing: Counts
    effects: Mapping[str, Counts]
    dropped: int
    oldest_unsent_seconds: float | None
    parked: int = 0


class Broker(Protocol):
    """The publisher of a packaged consumer or relay."""

    concurrency: int
    has_partitions: bool  # one of a destination's can be down while the others answer
    dropped: int

    def is_connected(self) -> bool:
        """False from the loss of its connection until that is back. Any thread may ask."""

    async def publish(self, outgoing: Outgoing) -> None: ...


@dataclass(frozen=True)
class PackagedPublisher:
    """Makes a Broker a publish function. The dispatcher needs no thread to wait for this one."""

    broker: Broker
    loop: asyncio.AbstractEventLoop
    is_async: bool
    timeout: float

    def __call__(self, outgoing: Outgoing) -> Nothing:
        if self.is_async:
            return self.broker.publish(outgoing)
        # With a timeout of its own, so that no thread hangs.
        limited = asyncio.wait_for(self.broker.publish(outgoing), self.timeout)
        return asyncio.run_coroutine_threadsafe(limited, self.loop).result()


def check_timeout(seconds: float) -> None:
    if not 0 < seconds < 1e6:
        raise ValueError("publish_timeout must be positive and finite")


class Destinations:
    def __init__(self, sender: str, runtime: Runtime, limits: TimeLimits, effects: Effects,
                 publish: Callable[[Outgoing], object] | None, timeout: float) -> None:
        check_timeout(timeout)
        self._sender = sender
        self._runtime = runtime
        self._limits = limits
        self.effects = effects
        self.publish = publish
        self.timeout = timeout
        self._lock = threading.Lock()
        self._counts: Counter[tuple[str | None, bool]] = Counter()  # by effect, and by success
        self._parked = 0
        # By destination: the seconds lost since its last success, and when its last call ended.
        self._losses: dict[str, tuple[float, float]] = {}

    @property
    def packaged(self) -> PackagedPublisher | None:
        return self.publish if isinstance(self.publish, PackagedPublisher) else None

    def can_deliver(self) -> bool:
        return bool(self.publish or self.effects.by_name)

    def is_broker_away(self) -> bool:
        return bool(self.packaged and not self.packaged.broker.is_connected())

    def is_failing(self, destination: str) -> bool:
        lost, _ = self._recent_loss(destination)
        return lost >= min(FAILING_SECONDS, self.timeout)

    async def deliver(self, outgoing: Outgoing, job: Job, hold: Hold) -> bool:
        """Has no time limit. Returns whether the message has been deleted too."""
        if outgoing.destination not in self.effects.by_name:
            await self.publish_one(outgoing)
            return False
        with tracing.producer_span(self._sender, outgoing):
            return await self.effects.perform(outgoing, job, hold)

    async def publish_one(self, outgoing: Outgoing) -> None:
        with tracing.producer_span(self._sender, outgoing):
            if self.publish is None:
                raise LookupError(f"the destination {outgoing.destination!r} is no effect, and"
                                  " there is no publisher")
            require_nothing(await self._limits.callback(
                partial(self._runtime.call, self.publish, outgoing)))

    async def publish_to(self, broker: Broker, outgoing: Outgoing) -> None:
        """The same in the event loop of a packaged publisher."""
        with tracing.producer_span(self._sender, outgoing):
            await broker.publish(outgoing)

    def note_success(self, destination: str) -> None:
        effect = self._effect_of(destination)
        with self._lock:
            self._counts[effect, True] += 1
            if effect or not (self.packaged and self.packaged.broker.has_partitions):
                self._set_loss(destination, 0)

    def note_failure(self, destination: str, seconds: float) -> None:
        with self._lock:
            self._counts[self._effect_of(destination), False] += 1
            self._add_loss(destination, seconds)

    def note_parking(self) -> None:
        with self._lock:
            self._parked += 1

    def note_overdue(self, effect: str) -> TimeoutError:
        """Returns the error to log."""
        with self._lock:
            self._add_loss(effect, self.timeout)
        return TimeoutError(f"the effect {effect} is still running after {self.timeout:g} seconds,"
                            " and its outcome is unknown until it ends")

    def metrics(self, oldest_unsent_seconds: float | None) -> OutboxMetrics:
        def counts(effect: str | None) -> Counts:
            return Counts(self._counts[effect, True], self._counts[effect, False])

        return OutboxMetrics(counts(None), {name: counts(name) for name in self.effects.by_name},
                             self.packaged.broker.dropped if self.packaged else 0,
                             oldest_unsent_seconds, self._parked)

    def _effect_of(self, destination: str) -> str | None:
        return destination if destination in self.effects.by_name else None

    def _recent_loss(self, destination: str) -> tuple[float, float]:
        """Returns the seconds lost, and the seconds since the last call ended."""
        lost, ended_at = self._losses.get(destination, (0, float("-inf")))
        since = time.monotonic() - ended_at
        return lost if since < self.timeout + FAILING_SECONDS else 0, since

    def _add_loss(self, destination: str, seconds: float) -> None:
        """A call that hung for 30 seconds, while another succeeded a second ago, adds a second."""
        lost, since = self._recent_loss(destination)
        self._set_loss(destination, lost + min(seconds, since))

    def _set_loss(self, destination: str, seconds: float) -> None:
        self._losses.pop(destination, None)
        self._losses[destination] = seconds, time.monotonic()
        if len(self._losses) > MOST_DESTINATIONS:
            healthy = (each for each in self._losses if not self.is_failing(each))
            del self._losses[next(healthy, destination)]
