"""A relay: a dispatcher without a handler, for what the application's transactions send."""
import inspect
from abc import ABCMeta, abstractmethod
from collections.abc import Callable
from typing import Generic

from ..database.consumer import Consumer
from ..database.driver import Driver
from ..database.fork import ForkWatch
from ..database.interface import Db
from ..hosting.interface import Hosted, HostedInTasks, HostedInThreads
from ..hosting.service import Service, ServiceOptions
from ..hosting.startup import InboxFacts
from ..messages.errors import UsageError
from ..messages.events import Event
from ..messages.returned import Nothing
from ..messages.types import Outgoing
from ..outbox.concurrency import MOST_SERIAL
from ..outbox.effects import EffectsOption

POLL_SECONDS = 0.5
CONNECTIONS = 2


class RelayLifecycle(Service):
    async def run_due(self, seconds: float) -> bool:
        is_drained = await super().run_due(seconds)
        if not self.destinations.can_deliver():  # no refusal, since a publisher may be set later
            self.log.announce_once(Event.CANNOT_DELIVER)
        return is_drained

    def _begin_loops(self, inbox: InboxFacts) -> None:
        self._begin_dispatcher(POLL_SECONDS)
        self._begin_maintenance()

    def _longest_work(self) -> tuple[float, str]:
        return self.dispatcher.longest_work(), "the option publish_timeout"


class AnyRelay(Hosted, Generic[Db], metaclass=ABCMeta):
    """A source may read sender and publish_timeout."""

    _lifecycle_class: type[RelayLifecycle] = RelayLifecycle

    def __init__(
        self, database: Db, sender: str, *, publish: Callable[[Outgoing], Nothing] | None = None,
        effects: EffectsOption | None = None, publish_timeout: float = 30,
        schema: str | None = None, grace: float = 20, time_limit: float = 60,
        publish_concurrency: int | None = None, polling: bool = True, maintain: bool = False,
    ) -> None:
        """sender is the name that send() was given. The options are those of a runner."""
        options = ServiceOptions(time_limit, grace, publish, publish_timeout, effects,
                                 publish_concurrency, polling, maintain)
        driver = self._make_driver(database, time_limit)
        if not (publish is None or callable(publish)):
            raise UsageError("publish must be callable")
        if inspect.iscoroutinefunction(publish) and not driver.runtime.is_async:
            raise UsageError("a callback defined with async def needs an AsyncRelay")
        self.sender, self.publish_timeout = sender, publish_timeout
        self._lifecycle = self._lifecycle_class(
            driver, ForkWatch(database), Consumer(sender, schema, "none"), options, is_relay=True,
            connections=min(CONNECTIONS, driver.pool_size or CONNECTIONS), slots=MOST_SERIAL)

    @abstractmethod
    def _make_driver(self, database: Db, time_limit: float) -> Driver:
        """Raises UsageError for a database of the wrong kind."""


class ThreadRelay(AnyRelay[Db], HostedInThreads):
    """The publisher and the effects run in threads of its own."""


class TaskRelay(AnyRelay[Db], HostedInTasks):
    """The publisher and the effects run in tasks of their own."""
