"""An inbox's options, and the parts that it builds from them."""
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Generic, Literal, TypeVar

from ..database.consumer import Consumer
from ..database.fork import ForkWatch
from ..database.installation import TO_CONSUME, TO_SEND
from ..database.interface import Adapter, Db, Tx
from ..database.statements import interval
from ..messages.errors import UsageError
from ..messages.events import CauseLog
from ..messages.returned import Nothing
from ..messages.types import Call, Message, Outgoing, Position
from ..runner.letter_store import LetterStore
from ..runtime.interface import Runtime
from .outbox import Outbox
from .transactions import InboxTransactions

M = TypeVar("M", bound=Message | Position)

LONGEST_PAUSE = 5.0  # to which consecutive errors raise the pause


class Base(ABC, Generic[Db, Tx]):
    _runtime: Runtime

    def __init__(
        self, database: Db, consumer: str, *, schema: str | None = None,
        fingerprint: Literal["bytes", "json", "none"] = "bytes", attempts: int | None = None,
        pause: float = 0.2, max_wait: float | None = None, store_dead: bool = True,
        publish: Callable[[Outgoing], Nothing] | None = None, retry_for: float = 300,
        publish_timeout: float | None = None,
        observe: Callable[[Call], AbstractContextManager[object]] | None = None,
    ) -> None:
        """
        schema: where the inbox is installed; None uses the only one on the search path, and
            unlike a runner does not look in other schemas.
        fingerprint: how to compare the bodies of two messages with the same id.
        attempts: how often a message may fail before it is dead; by default 3. Unless it is given,
            a position's ordinary errors first count as transient, since it is never retried later.
        pause: seconds to wait after an error. Consecutive errors double it, up to 5 seconds.
        max_wait: seconds to wait for a concurrent copy; None waits until lock_timeout.
        store_dead: keep dead letters in the database; False leaves that to the broker, so a dead
            message must then be rejected to its dead-letter queue, and not acknowledged.
        publish: publishes what handlers send, and returns once the broker has confirmed it. After
            InvalidMessage, the outgoing message is parked and the verdict is ack. After another
            error the verdict is retry, and the redelivery publishes it, unless sweep() has tried.
        retry_for: seconds for which a message's transient errors do not count as failures. Each
            process measures them in its memory, so it must not exit on the verdict retry. The
            stored copy of such a message also waits this long for a redelivery before it is due,
            so keep this above the longest gap between redeliveries.
        publish_timeout: seconds that sweep() waits for one confirmation; by default 30. A
            synchronous inbox enforces it only if it is given, by publishing from other threads.
            If the broker's client forbids that, as pika does, set its own timeout instead.
        observe: returns a context manager that encloses each call, for metrics and traces.
        """
        adapter = self._adapt(database)
        if not all(each is None or callable(each) for each in (publish, observe)):
            raise UsageError("publish and observe must be callable")
        named = Consumer(consumer, schema, fingerprint)
        self._attempts = 3 if attempts is None else attempts
        if self._attempts < 1 or not 0 <= pause < 1e9 or not 0 <= (max_wait or 0) < 1e9:
            raise ValueError("attempts must be positive; pause and max_wait finite, not negative")
        if not retry_for >= 0:
            raise ValueError("retry_for must not be negative")
        self._database = database
        self._consumer = consumer
        self._sql, self._bytes_sql, self._compared = named.sql, named.bytes_sql, named.compared
        self._has_attempts = attempts is not None
        self._pause = pause
        self._max_wait = None if max_wait is None else interval(max_wait)
        self._store_dead = store_dead
        self._retry_for = retry_for
        self._observe = observe
        self._tx = InboxTransactions(named, adapter, self._runtime, ForkWatch(database),
                                     TO_SEND if publish else TO_CONSUME)
        self._log = CauseLog(consumer)
        self._letters = LetterStore(named, self._tx, self._log)
        self._parking = self._letters.parking
        self._outbox = Outbox(named, self._tx, self._runtime, publish, publish_timeout)

    @abstractmethod
    def _adapt(self, database: Db) -> Adapter:
        """Raises UsageError for a database of the wrong kind."""

    def _end_thread(self) -> None:  # noqa: B027
        """For drivers with a connection per thread."""
