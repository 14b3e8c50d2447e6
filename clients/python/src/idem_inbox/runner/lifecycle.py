"""The runner's life: starting, deliveries, the retry loop, the sweeper and stopping.

Like the inbox, it is written once, as coroutines, for threads and for asyncio.
"""
import inspect
import os
import time
from abc import abstractmethod
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from functools import partial
from typing import Any, Literal

from ..inbox.transactions import Db, Tx
from ..inbox.dead_letters import can_be_retried
from ..messages.errors import RunnerStopped, UsageError
from ..messages.envelope import Envelope, to_message
from ..messages.log import CauseLog
from ..messages.types import Call, Message, Outgoing, Result, bytes_of
from .slots import Slots
from ..database.statements import interval
from .startup import (
    DENIED_FUNCTIONS,
    HAS_CITUS,
    INBOXES,
    IS_CITUS_WORKER,
    IS_EXTENSION,
    choose_schema,
)
from .tries import Tries

DEFAULT_SLOTS = 10
POLL_SECONDS = 1
CUT_OFF_SECONDS = 5  # after the grace period, to end transactions and hand letters back
# A letter whose process died may kill the next one too. So a new runner first gives the broker's
# redeliveries this long to be stored; each crash before that costs them one of their deliveries.
HEAD_START_SECONDS = 3
PROBE_ID = "idem_inbox:probe"


class ProbeSucceeded(Exception):
    """Rolls the probe's transaction back."""


def _check_handler(handler: Callable[..., object]) -> None:
    try:
        inspect.signature(handler, follow_wrapped=False).bind("tx", "message")
    except TypeError:
        raise UsageError("the handler must take a transaction and a message") from None
    except ValueError:  # a built-in function without a signature
        pass


class RunnerCore(Tries[Db, Tx]):
    _is_async: bool

    def __init__(
        self, database: Db, consumer: str, handler: Callable[[Tx, Message], object], *,
        slots: int | None = None, time_limit: float = 60, grace: float = 20,
        schema: str | None = None, fingerprint: Literal["bytes", "json", "none"] = "bytes",
        publish: Callable[[Outgoing], object] | None = None, publish_timeout: float = 30,
        observe: Callable[[Call], AbstractContextManager[object]] | None = None,
    ) -> None:
        """
        slots: how many handlers run at once; by default 10, or one less than the pool's size.
        time_limit: seconds after which a try's transaction is ended, and its message stored.
        grace: seconds for which stop() lets handlers finish.
        schema: where the inbox is; by default on the search path, or else the only one.
        The other options are those of Inbox. publish is called concurrently.
        """
        super().__init__(database, consumer, schema=schema, fingerprint=fingerprint,
                         publish=publish, publish_timeout=publish_timeout, observe=observe)
        _check_handler(handler)
        if not self._is_async and any(map(inspect.iscoroutinefunction, (handler, publish))):
            raise UsageError("a callback defined with async def needs an AsyncRunner")
        if not 0.001 <= time_limit < 1e6 or not 0 <= grace < 1e6:
            raise ValueError("time_limit must be positive, grace not negative, and both finite")
        self.slots = self._count_slots(slots)
        self._handler = handler
        self._grace = grace
        self._schema = schema
        self._fingerprint = fingerprint
        self._set_limit(time_limit)
        self._causes = CauseLog(consumer)
        self._slots = Slots(self.slots, self._signal)
        self._intake = Slots(self.slots, self._signal)  # bounds the connections that only store
        self._letters_due, self._stop_requested = self._signal(), self._signal()
        self._busy: set[object] = set()  # what stop() waits for
        self._is_started = self._runs_unreported = False

    @abstractmethod
    def _pool_size(self) -> int | None:
        """Returns None if it is unlimited or unknown."""

    @abstractmethod
    def _spawn(self, work: Callable[[], Awaitable[None]]) -> None: ...

    def _close(self) -> None:
        """Closes the connections that the runner has opened."""

    def _count_slots(self, wanted: int | None) -> int:
        if wanted is not None and (not isinstance(wanted, int) or wanted < 1):
            raise ValueError("slots must be a positive integer")
        # Storing, taking and sweeping need a connection while all handlers hang.
        size = self._pool_size()
        if size is not None and size <= (wanted or 1):
            raise UsageError(f"the runner needs a pool of at least {(wanted or 1) + 1} connections,"
                             f" one more than its slots, but this one has {size}")
        return wanted or (DEFAULT_SLOTS if size is None else min(DEFAULT_SLOTS, size - 1))

    def _refuse_fork(self) -> None:
        """A child lacks the runner's threads, and would mix its transactions with the parent's."""
        if self._fork.has_inherited:
            raise UsageError("open the pool and start the runner after the fork")

    async def _start(self) -> None:
        self._refuse_fork()
        self._fork.connected_pid = os.getpid()
        await self._wait_until_ready()
        if self._is_stopping:
            raise RunnerStopped
        if not self._is_started:
            self._is_started = True
            self._in_background(self._retry_loop)
            self._in_background(self._sweep_loop)

    async def _wait_until_ready(self) -> None:
        if self._is_stopping:
            raise RunnerStopped
        await self._persist(self._probe)

    async def _probe(self) -> None:
        """Storing a message needs all that a claim does, and its rollback counts as no failure."""
        async def store(tx: Tx) -> None:
            await self._query(tx, self._sql.receive, PROBE_ID, self._consumer, b"", None, None, "0")
            if denied := await self._query(tx, DENIED_FUNCTIONS, self._schema):
                raise PermissionError(f"permission denied for {denied[0][0]}; run idem_grant()")
            raise ProbeSucceeded

        self._causes.flush()
        if not self._is_started:
            # A worker lacks the grants or the tables, so its own error would mislead.
            if await self._statement(HAS_CITUS) and await self._statement(IS_CITUS_WORKER):
                raise UsageError("this server is a Citus worker; connect to the coordinator")
            self._schema = choose_schema(await self._statement(INBOXES), self._schema)
            self._use_schema(self._schema, self._fingerprint)
        with suppress(ProbeSucceeded):
            await self._own_transaction(store)
        # This finds no letter, but registers a new consumer. Otherwise the first message would,
        # and the portable edition would have all others wait for its handler.
        if not await self._statement(IS_EXTENSION, self._schema):
            await self._statement(self._sql.claim_retry, PROBE_ID, self._consumer, None)

    async def _accept(self, message: Message, only_store: bool) -> None:
        if not isinstance(message, Message):
            raise UsageError(f"pass a Message, not {type(message).__name__}")
        if not (self._is_started or self._is_stopping):
            raise UsageError("start the runner first")
        self._refuse_fork()
        envelope = Envelope.of(message)
        self._busy.add(token := object())
        try:
            if self._observe is None:
                await self._deliver(envelope, only_store)
            else:
                with self._observing("receive" if only_store else "process", message) as results:
                    results.append(await self._deliver(envelope, only_store))
        finally:
            self._busy.discard(token)

    async def _deliver(self, envelope: Envelope, only_store: bool) -> Result:
        # A redelivered message may be what killed the last process. Stored, its tries are counted.
        if only_store or envelope.message.redelivered:
            await self._intake.acquire()
            try:
                store = partial(self._store_received, envelope)
                result = await (store() if only_store else self._persist(store))
                if result and result.outcome == "received":
                    self._letters_due.set()
            finally:
                self._intake.release()
            if result:
                if result.outcome == "duplicate" and not only_store:
                    await self._publish_sent(envelope.message)
                return result
        await self._slots.acquire()
        try:
            return await self._try(envelope)
        finally:
            self._slots.release()

    async def _retry_loop(self) -> None:
        head_start_ends = time.monotonic() + HEAD_START_SECONDS
        while count := await self._slots.reserve():
            started = 0
            with self._causes.catching("waiting for the database"):
                # One at a time, so that a crash does not take the same neighbors with it again.
                may_risk = not self._runs_unreported and time.monotonic() >= head_start_ends
                rows = await self._statement(self._sql.retry_take, self._consumer, count,
                                             interval(self._lease), int(may_risk))
                for *letter, was_reported in rows:
                    if not was_reported:
                        self._runs_unreported = True
                    self._in_background(partial(self._run_letter, letter, was_reported))
                    started += 1
            self._slots.end_take(count - started)
            if not started:
                await self._letters_due.wait(POLL_SECONDS)

    async def _run_letter(self, letter: list[Any], was_reported: bool) -> None:
        try:
            with self._causes.catching("retrying failed"):
                await self._retry(*letter)
        finally:
            self._slots.release(was_for_letter=True)
            if not was_reported:
                self._runs_unreported = False
                self._letters_due.set()

    async def _retry(self, message_id: str, body: bytes | None, headers: str | None,
                     payload: str | None, failures: int, reason: str, is_last: bool) -> None:
        message = to_message(message_id, body, headers, payload)
        envelope = Envelope(message, bytes_of(message.body) or b"", headers, failures + 1,
                            is_letter=True, is_last=is_last)
        with self._observing("retry", message) as results:
            if not can_be_retried(message_id, body, payload):
                results += await self._park_again(message, reason)
                self._causes.report("was parked again", results[0].error, message)
                return
            try:
                results.append(await self._try(envelope))
            except RunnerStopped:  # no crash, so the next runner need not wait for the lease
                await self._statement(self._sql.postpone, message_id, self._consumer, "0")

    async def _sweep_loop(self) -> None:
        while not self._is_stopping:
            self._causes.flush()
            if self._publish:
                with self._causes.catching("sweeping failed"):
                    # A younger message may still be on its way from its own slot.
                    await self._sweep(older_than=2 * self._publish_timeout)
            await self._stop_requested.wait(POLL_SECONDS)

    async def _stop(self) -> None:
        if self._fork.has_inherited:  # as from an inherited atexit hook
            return
        self._is_stopping = True
        self._slots.close()
        self._intake.close()
        self._letters_due.set()
        self._stop_requested.set()
        await self._wait_until_idle(self._grace)
        self._cut_off()
        await self._wait_until_idle(CUT_OFF_SECONDS)
        self._causes.flush(everything=True)
        self._close()

    async def _wait_until_idle(self, seconds: float) -> None:
        deadline = time.monotonic() + seconds
        while self._busy and time.monotonic() < deadline:
            await self._sleep(0.01)

    def _in_background(self, work: Callable[[], Awaitable[None]]) -> None:
        async def run() -> None:
            try:
                await work()
            finally:
                self._busy.discard(run)

        self._busy.add(run)
        self._spawn(run)

    @contextmanager
    def _observing(self, operation: Literal["process", "retry", "receive"],
                   message: Message) -> Iterator[list[Result]]:
        """Yields the list for the result. A hook that fails must not decide a message's fate."""
        call, hook = Call(self._consumer, operation, [message]), ExitStack()
        if self._observe is None:
            yield call.results
            return
        with self._causes.catching("observe failed"):
            hook.enter_context(self._observe(call))
        try:
            yield call.results
        finally:
            with self._causes.catching("observe failed"):
                hook.close()
