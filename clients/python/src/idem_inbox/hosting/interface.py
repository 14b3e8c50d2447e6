"""The public methods that a runner and a relay both have."""
from collections.abc import Callable
from typing import Self

from ..messages.returned import Nothing
from ..messages.types import Outgoing
from ..outbox.destinations import OutboxMetrics
from ..runtime.threads import run_blocking
from .service import Service
from .status import Status


class Hosted:
    """What a host and a source use. None of it blocks, and any thread may call it."""

    _lifecycle: Service
    publish_timeout: float

    def status(self) -> Status:
        """For a probe. It does not ask the database."""
        return self._lifecycle.status()

    def outbox_metrics(self) -> OutboxMetrics:
        """For monitoring. It does not ask the database."""
        service = self._lifecycle
        return service.destinations.metrics(service.dispatcher.oldest_unsent_seconds)

    def set_default_publisher(self, publish: Callable[[Outgoing], Nothing]) -> None:
        """For a source: publishes outgoing messages, unless the publish option does."""
        if self._lifecycle.destinations.publish is None:
            self._lifecycle.destinations.publish = publish

    def report_source_waiting(self, name: str = "") -> None:
        """For a source that has not subscribed yet. The name tells several sources apart."""
        self._lifecycle.sources.note_waiting(name)

    def report_source_error(self, error: Exception, name: str = "") -> None:
        """For a source that is waiting for its broker: logs the cause once, and then counts it."""
        self._lifecycle.sources.note_error(name, error)

    def report_source_ready(self, name: str = "", *, detail: str = "") -> None:
        """For a source that has subscribed. After an error, this logs the recovery.

        The status shows the detail, such as a topic that cannot be read, until the next call.
        """
        self._lifecycle.sources.note_ready(name, detail)


class HostedInThreads(Hosted):
    """A with statement starts and stops it."""

    def start(self, wait: bool = True) -> None:
        """Waits until a claim would work, and then starts the work in the background.

        Calling it again only waits, as a consumer should before it resubscribes. With wait=False
        it returns at once, and status() tells how the start is going. After stop(), it raises
        RunnerStopped, because a runner or relay starts only once.

        With polling=False it is optional, and raises TimeoutError after waiting for time_limit.
        """
        run_blocking(self._lifecycle.start(wait))

    def run_due(self, seconds: float) -> bool:
        """With polling=False: does the retries, received messages, sends and effects that are due.

        Returns True once nothing more can be taken, or False if the seconds have run out. Work
        begins only if its time limits fit into them. Raises TimeoutError if an outage lasts.
        """
        return run_blocking(self._lifecycle.run_due(seconds))

    def stop(self) -> None:
        """Lets running handlers and effects finish within the grace period, and ends the others."""
        run_blocking(self._lifecycle.stop())

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()


class HostedInTasks(Hosted):
    """An async with statement starts and stops it."""

    async def start(self, wait: bool = True) -> None:
        """Waits until a claim would work, unless wait is False, and starts the background work."""
        await self._lifecycle.start(wait)

    async def run_due(self, seconds: float) -> bool:
        """With polling=False: does what is due. Returns False if the seconds have run out."""
        return await self._lifecycle.run_due(seconds)

    async def stop(self) -> None:
        """Lets running handlers and effects finish within the grace period, and ends the others."""
        await self._lifecycle.stop()

    async def __aenter__(self) -> Self:
        try:
            await self.start()
        except BaseException:
            await self.stop()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()
