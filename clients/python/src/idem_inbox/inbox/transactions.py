"""The options, and how transactions and callbacks are run. Knows no driver.

The logic is written once, as coroutines. The synchronous inbox runs them without an event loop.
"""
import random
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import Any, Generic, Literal, TypeVar

from . import memory
from ..messages.error_text import describe
from ..messages.errors import (
    CONFLICT, NO_COMMIT, ScopeSwitched, UsageError, classify, is_refused_commit,
    raise_if_no_verdict, sqlstate,
)
from ..database.fork import ForkWatch
from ..messages.log import log
from ..messages.types import Call, Message, Outgoing, Position, Result
from ..database.statements import SWAP_SCOPE, Statements, interval

Db = TypeVar("Db")
Tx = TypeVar("Tx")
T = TypeVar("T")
M = TypeVar("M", bound=Message | Position)
Rows = Sequence[Sequence[Any]]

CONFLICT_RETRIES = 10
UNAVAILABLE = ("42883", "42501")  # no such function, or no privilege
RECHECK_SECONDS = 60
# The functions that are new in 1.3 or later, and what happens without them.
WITHOUT = {
    "idem_fail": "dead letters are parked at once",
    "idem_retry_next": "dead letters are not retried",
    "idem_unsent_ready": "a stream's messages may be published out of order",
    "idem_unsent_take": "the sweeper publishes inside a transaction, and can be blocked",
    "idem_unsent_fail": "failures to publish are not recorded",
    "idem_send": "a body of None is sent as an empty one",
    "idem_receive": "a message that gets the verdict retry is kept only by the broker",
}


def retry(error: Exception) -> Result:
    raise_if_no_verdict(error)
    return Result("retry", error=error)


class Base(ABC, Generic[Db, Tx]):
    _takes: str  # what the first argument has to be

    def __init__(
        self, database: Db, consumer: str, *, schema: str | None = None,
        fingerprint: Literal["bytes", "json", "none"] = "bytes", attempts: int | None = None,
        pause: float = 0.2, max_wait: float | None = None, store_dead: bool = True,
        publish: Callable[[Outgoing], object] | None = None, retry_for: float = 300,
        publish_timeout: float | None = None,
        observe: Callable[[Call], AbstractContextManager[object]] | None = None,
    ) -> None:
        """
        schema: where the inbox is installed; None uses the search path.
        fingerprint: how to compare the bodies of two messages with the same id.
        attempts: how often a message may fail before it is dead; by default 3.
        pause: seconds to wait after an error. It grows while errors follow each other.
        max_wait: seconds to wait for a concurrent copy; None waits until lock_timeout.
        store_dead: keep dead letters in the database; False leaves that to the broker.
        publish: publishes what handlers send, and returns once the broker has confirmed it.
        retry_for: seconds for which a message's transient errors do not count as failures.
        publish_timeout: seconds that sweep() waits for one confirmation; by default 30. A
            synchronous inbox enforces it only if it is given, by publishing from other threads.
        observe: returns a context manager that encloses each call, for metrics and traces.
        """
        if not self._accepts(database):
            raise self._wrong_database(database)
        if not all(each is None or callable(each) for each in (publish, observe)):
            raise UsageError("publish and observe must be callable")
        # The database would reject these as invalid data, which looks like a bad message.
        if not 0 < len(consumer.encode()) <= 1024 or "\0" in consumer:
            raise ValueError("consumer must have 1 to 1024 bytes, and no NUL")
        self._attempts = 3 if attempts is None else attempts
        if self._attempts < 1 or not 0 <= pause < 1e9 or not 0 <= (max_wait or 0) < 1e9:
            raise ValueError("attempts must be positive; pause and max_wait finite, not negative")
        self._publish_timeout = 30 if publish_timeout is None else publish_timeout
        if not retry_for >= 0 or not 0 < self._publish_timeout < 1e6:
            raise ValueError("retry_for must not be negative; publish_timeout positive and finite")
        self._database = database
        self._fork = ForkWatch(database)
        self._consumer = consumer
        self._use_schema(schema, fingerprint)
        self._has_attempts = attempts is not None
        self._pause = pause
        self._max_wait = None if max_wait is None else interval(max_wait)
        self._store_dead = store_dead
        self._publish = publish
        self._retry_for = retry_for
        self._has_publish_timeout = publish_timeout is not None
        self._observe = observe
        self._unavailable_until: dict[str, float] = {}

    def _use_schema(self, schema: str | None, fingerprint: str) -> None:
        self._sql = Statements(schema, fingerprint)
        # For a body that PostgreSQL does not accept as JSON.
        self._bytes_sql = Statements(schema, "bytes") if fingerprint == "json" else self._sql

    @abstractmethod
    def _accepts(self, database: object) -> bool: ...

    @abstractmethod
    async def _transact(self, work: Callable[[Tx], Awaitable[T]], late: list[Exception]) -> T:
        """Appends to late what an application's callback raises after the commit."""

    @abstractmethod
    async def _query(self, tx: Tx, sql: str, *values: object) -> Rows: ...

    @abstractmethod
    async def _resolve(self, result: object) -> object: ...

    @abstractmethod
    async def _within(self, seconds: float, call: Callable[[], Awaitable[object]]) -> None: ...

    @abstractmethod
    async def _sleep(self, seconds: float) -> None: ...

    @abstractmethod
    def _repeating(self, seconds: float,
                   job: Callable[[], Awaitable[None]]) -> AbstractAsyncContextManager[None]: ...

    def _wrong_database(self, given: object) -> UsageError:
        return UsageError(f"this inbox takes {self._takes}, but got {type(given).__name__}")

    async def _call(self, callback: Callable[..., object], *arguments: object) -> object:
        try:
            return await self._resolve(callback(*arguments))
        except Exception as error:
            if is_refused_commit(error):
                raise UsageError(NO_COMMIT) from error
            # Without a deeper frame, the callback was never entered.
            if isinstance(error, TypeError) and not getattr(error.__traceback__, "tb_next", None):
                raise UsageError(f"cannot call the callback: {error}") from error
            raise

    async def _commit(self, work: Callable[[Tx], Awaitable[T]], late: list[Exception]) -> T:
        if self._fork.has_inherited:  # no error, because a daemon may be its connection's only user
            self._fork.connected_pid = None
            log.warning("consumer %a: this process has inherited its connections. If another one"
                        " uses them too, work can be lost; connect after the fork.", self._consumer)
        conflicts = 0
        while True:
            try:
                return await self._transact(work, late)
            except Exception as error:
                if not self._is_worth_repeating(error) or conflicts == CONFLICT_RETRIES:
                    raise
            conflicts += 1
            await self._sleep(random.uniform(0, 0.001 * 2 ** conflicts))

    def _is_worth_repeating(self, error: Exception) -> bool:
        return sqlstate(error) in CONFLICT or isinstance(error, ScopeSwitched)

    async def _own_transaction(self, work: Callable[[Tx], Awaitable[T]]) -> T:
        """For work without a handler, and so without a result to carry a late error."""
        late: list[Exception] = []
        result = await self._commit(work, late)
        for error in late:
            self._log_late(error)
        return result

    def _log_late(self, error: Exception) -> None:
        log.error("consumer %a: a callback failed after a commit", self._consumer, exc_info=error)

    async def _statement(self, sql: str, *values: object) -> Rows:
        return await self._own_transaction(lambda tx: self._query(tx, sql, *values))

    async def _query_as_consumer(self, tx: Tx, sql: str, *values: object) -> Rows:
        """For a statement in or after a handler, which may have changed the role or search path.

        Checking for that takes a round trip, so it is skipped once the consumer's first handler
        has changed neither. If a later one does, its transaction is repeated with the check.
        """
        if memory.switches_scope.get(self._consumer) is False:
            try:
                return await self._query(tx, sql, *values)
            except Exception as error:
                if sqlstate(error) not in UNAVAILABLE:
                    raise
                memory.switches_scope[self._consumer] = True
                raise ScopeSwitched from error
        is_switched = bool(await self._query(tx, SWAP_SCOPE))
        memory.switches_scope.setdefault(self._consumer, is_switched)
        rows = await self._query(tx, sql, *values)
        if is_switched:
            await self._query(tx, SWAP_SCOPE)
        return rows

    async def _compared(self, run: Callable[[Statements], Awaitable[T]]) -> T:
        """Runs a statement with a fingerprint: that of the bytes, if the body is not JSON."""
        try:
            return await run(self._sql)
        except Exception as error:
            if self._bytes_sql is self._sql or classify(error) != "invalid":
                raise
        return await run(self._bytes_sql)

    async def _if_available(self, function: str, sql: str, *values: object) -> Rows | None:
        """Returns None if the database or the role's grant is older than the function."""
        if time.monotonic() < self._unavailable_until.get(function, 0):
            return None
        try:
            return await self._statement(sql, *values)
        except Exception as error:
            if sqlstate(error) not in UNAVAILABLE:
                raise
            self._do_without(function, describe(error))
        return None

    def _do_without(self, function: str, why: str) -> None:
        if function not in self._unavailable_until:
            version = "1.4" if function == "idem_receive" else "1.3"
            log.warning("consumer %a: %s() of version %s is unavailable (%s), so %s. If the inbox "
                        "is in another schema, pass it as schema=...; otherwise update it to %s "
                        "and repeat idem_grant() for this role.",
                        self._consumer, function, version, why, WITHOUT[function], version)
        self._unavailable_until[function] = time.monotonic() + RECHECK_SECONDS
