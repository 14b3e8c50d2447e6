"""The order of the SQL calls, and the verdicts. Knows no driver.

It is written once, as coroutines. The synchronous inbox runs them without an event loop.
"""
import json
import logging
import random
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Any, Generic, Literal, TypeVar
from uuid import uuid4

from ._errors import (
    CONFLICT, NO_COMMIT, InvalidMessage, RetryLater, TransactionEnded, UsageError, classify,
    is_refused_commit, sqlstate,
)
from ._messages import Body, Message, Outgoing, Position, Result, bytes_of, key_of, shares_claim
from ._sql import Statements, interval

Db = TypeVar("Db")
Tx = TypeVar("Tx")
T = TypeVar("T")
M = TypeVar("M", bound=Message | Position)
Rows = Sequence[Sequence[Any]]

CONFLICT_RETRIES = 10
SWEEP_SIZE = 100
ACKS = {outcome: Result("ack", outcome) for outcome in ("claimed", "duplicate")}
log = logging.getLogger("idem_inbox")


class Core(ABC, Generic[Db, Tx]):
    def __init__(
        self, database: Db, consumer: str, *, schema: str | None = None,
        fingerprint: Literal["bytes", "json", "none"] = "bytes", attempts: int = 3,
        pause: float = 0.2, max_wait: float | None = None, store_dead: bool = True,
        publish: Callable[[Outgoing], object] | None = None,
    ) -> None:
        """
        schema: where the inbox is installed; None uses the search path.
        fingerprint: how to compare the bodies of two messages with the same id.
        attempts: how often a message may fail before it is dead.
        pause: seconds to wait after an error, times the number of failures.
        max_wait: seconds to wait for a concurrent copy; None waits until lock_timeout.
        store_dead: keep dead letters in the database; False leaves that to the broker.
        publish: publishes what handlers send, and returns once the broker has confirmed it.
        """
        # The database would reject these as invalid data, which looks like a bad message.
        if not 0 < len(consumer.encode()) <= 1024 or "\0" in consumer:
            raise ValueError("consumer must have 1 to 1024 bytes, and no NUL")
        if attempts < 1 or not 0 <= pause < 1e9 or not 0 <= (max_wait or 0) < 1e9:
            raise ValueError("attempts must be positive; pause and max_wait finite, not negative")
        self._database = database
        self._consumer = consumer
        self._sql = Statements(schema, fingerprint)
        self._compares = fingerprint != "none"
        self._attempts = attempts
        self._pause = pause
        self._max_wait = None if max_wait is None else interval(max_wait)
        self._store_dead = store_dead
        self._publish = publish

    @abstractmethod
    async def _transact(self, work: Callable[[Tx], Awaitable[T]]) -> T: ...

    @abstractmethod
    async def _query(self, tx: Tx, sql: str, *values: object) -> Rows: ...

    @abstractmethod
    async def _resolve(self, result: object) -> object: ...

    @abstractmethod
    async def _sleep(self, seconds: float) -> None: ...

    @abstractmethod
    def _repeating(self, seconds: float,
                   job: Callable[[], Awaitable[None]]) -> AbstractAsyncContextManager[None]: ...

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

    async def _commit(self, work: Callable[[Tx], Awaitable[T]]) -> T:
        conflicts = 0
        while True:
            try:
                return await self._transact(work)
            except Exception as error:
                if sqlstate(error) not in CONFLICT or conflicts == CONFLICT_RETRIES:
                    raise
            conflicts += 1
            await self._sleep(random.uniform(0, 0.001 * 2 ** conflicts))

    async def _statement(self, sql: str, *values: object) -> Rows:
        return await self._commit(lambda tx: self._query(tx, sql, *values))

    async def _retry(self, error: Exception) -> Result:
        """Pauses, because a broker may redeliver at once."""
        if isinstance(error, UsageError):
            raise error
        await self._sleep(self._pause)
        return Result("retry", error=error)

    def _content(self, message: Message | Position) -> bytes | None:
        return bytes_of(message.body) if self._compares else None

    # Work in the database

    async def _process_batch(self, messages: Iterable[M],
                             handler: Callable[[Tx, M], object]) -> list[Result]:
        runs: list[list[M]] = []
        for message in messages:
            if not runs or not shares_claim(runs[-1][-1], message):
                runs.append([])
            runs[-1].append(message)
        return [result for run in runs for result in await self._process(run, handler)]

    async def _process(self, messages: list[M], handler: Callable[[Tx, M], object]) -> list[Result]:
        outcomes: list[str] = []
        is_batch = len(messages) > 1

        async def work(tx: Tx) -> None:
            outcomes.clear()
            outcomes.extend([row[0] for row in await self._claim(tx, messages)])
            if is_batch:
                await self._query(tx, self._sql.forbid_commit)
            for message, outcome in zip(messages, outcomes, strict=True):
                if outcome == "claimed":
                    await self._call(handler, tx, message)
                    # Fails after a swallowed error, where COMMIT would roll back silently.
                    if not (await self._query(tx, self._sql.finish))[0][0]:
                        raise (UsageError(NO_COMMIT) if is_batch
                               else TransactionEnded("the handler ended the transaction"))
            if is_batch:
                await self._query(tx, self._sql.allow_commit)

        failures = 0
        while True:
            outcomes.clear()
            try:
                await self._commit(work)
                break
            except UsageError:
                raise
            except Exception as error:
                kind = classify(error)
                if kind == "outage" or (kind != "invalid" and not outcomes):
                    return [await self._retry(error)] * len(messages)
                # Halving finds the culprit without savepoints, even if it fails at commit.
                if half := len(messages) // 2:
                    return (await self._process(messages[:half], handler)
                            + await self._process(messages[half:], handler))
                if kind == "later":
                    return [await self._retry(error)]
                failures += 1
                if kind == "invalid" or failures >= self._attempts:
                    return [await self._dead(messages[0], error)]
            await self._sleep(self._pause * failures)
        return await self._settle(messages, outcomes)

    def _claim(self, tx: Tx, messages: Sequence[Message | Position]) -> Awaitable[Rows]:
        first = messages[0]
        if isinstance(first, Position):
            positions = [each.position for each in messages if isinstance(each, Position)]
            return self._query(tx, self._sql.claim_positions, first.stream, positions,
                               self._consumer, first.after, self._max_wait)
        if len(messages) == 1:
            return self._query(tx, self._sql.claim, key_of(first), self._consumer,
                               self._content(first), self._max_wait)
        return self._query(tx, self._sql.claim_many, [key_of(each) for each in messages],
                           self._consumer, [self._content(each) for each in messages],
                           self._max_wait)

    async def _settle(self, messages: Sequence[Message | Position],
                      outcomes: list[str]) -> list[Result]:
        """Turns committed outcomes into verdicts. Retrying is safe for any future outcome."""
        pairs = list(zip(messages, outcomes, strict=True))
        errors = self._publish and await self._resend(
            [key_of(message) for message, outcome in pairs if outcome in ACKS])
        results = []
        for message, outcome in pairs:
            if outcome == "mismatch":
                results.append(await self._dead(message, None))
            elif errors and (error := errors.get(key_of(message))):
                results.append(await self._retry(error))
            else:
                results.append(ACKS.get(outcome) or Result("retry", outcome))
        return results

    async def _position(self, stream: str) -> int | None:
        [[position]] = await self._statement(self._sql.position, stream, self._consumer)
        return None if position is None else int(position)

    # Dead letters

    async def _dead(self, message: Message | Position, error: Exception | None) -> Result:
        """Without an error, the message is a mismatch."""
        failure = (describe(error) if error else "mismatch", bytes_of(message.body))
        try:
            if isinstance(message, Position):  # always stored: the stream must move on
                [[outcome]] = await self._statement(
                    self._sql.dead_position, message.stream, message.position, self._consumer,
                    *failure, message.after)
                if outcome not in ACKS:
                    return Result("retry", outcome)
                if outcome == "duplicate":
                    await self._dead_as_substitute(key_of(message), error, *failure)
            elif self._store_dead and not error:
                await self._statement(self._sql.dead, key_of(message), self._consumer, *failure)
            elif self._store_dead and not await self._dead_if_new(message, *failure):
                await self._dead_as_substitute(message.id, error, *failure)
        except Exception as storing_error:
            return await self._retry(storing_error)
        return Result("dead", None if error else "mismatch", error)

    async def _dead_if_new(self, message: Message, reason: str, body: bytes | None) -> bool:
        try:
            key = (key_of(message), self._consumer)
            rows = await self._statement(self._sql.dead_if_new, *key, reason, body, *key)
        except Exception as error:
            if classify(error) != "invalid":
                raise
            return False
        return bool(rows and rows[0][0])

    async def _dead_as_substitute(self, own_id: object, error: Exception | None, reason: str,
                                  body: bytes | None) -> None:
        await self._statement(self._sql.dead, f"substitute:{uuid4()}", self._consumer,
                              f"id {own_id!a:.1100}: {reason}", body)
        if isinstance(error, TransactionEnded):  # the id is known because the handler committed
            raise UsageError(NO_COMMIT) from error

    # Side effects

    async def _act(self, message: Message, effect: Callable[..., object],
                   was_done: Callable[..., object] | None, on_done: Callable[..., object] | None,
                   lease: float) -> Result:
        if not 0 < lease < 1e9:
            raise ValueError("lease must be positive and finite")
        if not callable(effect) or not all(f is None or callable(f) for f in (was_done, on_done)):
            raise UsageError("effect, was_done and on_done must be callable")
        try:
            key = (key_of(message), self._consumer)
            [[outcome, attempt]] = await self._statement(
                self._sql.begin, *key, self._content(message), interval(lease), self._max_wait)
        except Exception as error:
            invalid = classify(error) == "invalid"
            return await (self._dead(message, error) if invalid else self._retry(error))

        async def renew() -> None:
            try:
                await self._statement(self._sql.extend, *key, interval(lease), attempt)
            except Exception as error:
                log.warning("could not renew the lease of message %r: %r", key[0], error)

        async def complete(tx: Tx) -> None:
            if (await self._query(tx, self._sql.complete, *key, attempt))[0][0] and on_done:
                await self._call(on_done, tx, message)
                if not (await self._query(tx, self._sql.is_completed, *key))[0][0]:
                    raise TransactionEnded("the handler ended the transaction")

        try:
            interrupted = outcome == "needs_reconciliation" and was_done is not None
            if interrupted:
                [[attempt]] = await self._statement(self._sql.takeover, *key, interval(lease))
                outcome = "in_progress"
            if attempt is not None:
                async with self._repeating(lease / 3, renew):
                    done = interrupted and await self._ask(was_done, message)
                    failure = None if done else await self._try(message, effect, was_done, attempt)
                if failure:
                    return await self._give_up(message, attempt, failure)
                await self._commit(complete)
                outcome = "claimed"
        except Exception as error:
            return await self._retry(error)  # the attempt stays open until its lease ends
        return (await self._settle([message], [outcome]))[0]

    async def _ask(self, was_done: Callable[..., object] | None, message: Message) -> bool:
        answer = was_done and await self._call(was_done, message)
        if answer is None:
            raise RuntimeError("it is unknown whether the side effect has happened")
        if not isinstance(answer, bool):
            raise UsageError("was_done must return True, False or None")
        return answer

    async def _try(self, message: Message, effect: Callable[..., object],
                   was_done: Callable[..., object] | None, attempt: int) -> Exception | None:
        """Returns the error of a side effect that did not happen; raises if that is unknown."""
        try:
            await self._call(effect, message)
        except (InvalidMessage, RetryLater) as error:
            return error
        except Exception as error:
            if isinstance(error, UsageError) or attempt < self._attempts or not was_done:
                raise
            return None if await self._ask(was_done, message) else error
        return None

    async def _give_up(self, message: Message, attempt: int, error: Exception) -> Result:
        fenced = (key_of(message), self._consumer, attempt)
        if isinstance(error, RetryLater):
            await self._statement(self._sql.abandon, *fenced)
            return await self._retry(error)
        if self._store_dead:
            await self._statement(self._sql.dead_attempt, *fenced, describe(error),
                                  bytes_of(message.body))
        elif isinstance(error, InvalidMessage):  # otherwise a replay must reconcile first
            await self._statement(self._sql.abandon, *fenced)
        return Result("dead", error=error)

    # Sending

    async def _send(self, tx: Tx, cause: Message | Position, destination: str, body: Body,
                    headers: Mapping[str, object] | None) -> str:
        [[new_id]] = await self._query(
            tx, self._sql.send, destination, bytes_of(body) or b"",
            json.dumps(dict(headers)) if headers else None, key_of(cause), self._consumer)
        return str(new_id)

    async def _publish_all(self, rows: Rows) -> tuple[list[str], dict[str, Exception]]:
        """Returns the published ids, and the errors by incoming message."""
        if self._publish is None:
            raise UsageError("the inbox has no publish callback")
        published: list[str] = []
        errors: dict[str, Exception] = {}
        for new_id, destination, body, headers, key in rows:
            if key not in errors:  # keeps one handler's messages in order
                try:
                    await self._call(self._publish, Outgoing(
                        new_id, destination, bytes(body), json.loads(headers or "{}")))
                    published.append(new_id)
                except Exception as error:
                    errors[key] = error
        return published, errors

    async def _resend(self, keys: list[str]) -> dict[str, Exception]:
        try:
            rows = await self._statement(
                self._sql.unsent, list(dict.fromkeys(keys)), self._consumer) if keys else []
            published, errors = await self._publish_all(rows)
            if published:
                await self._statement(self._sql.sent, published)
        except Exception as error:
            return dict.fromkeys(keys, error)
        return errors

    async def _sweep(self, older_than: float) -> int:
        async def work(tx: Tx) -> tuple[list[str], dict[str, Exception]]:
            published, errors = await self._publish_all(await self._query(
                tx, self._sql.unsent_next, self._consumer, SWEEP_SIZE, interval(older_than)))
            if published:
                await self._query(tx, self._sql.sent, published)
            return published, errors

        total = 0
        while True:
            published, errors = await self._commit(work)
            total += len(published)
            if errors and not published:
                raise next(iter(errors.values()))
            if not published:
                return total


def describe(error: Exception) -> str:
    """In ASCII, because the error may quote the very bytes that PostgreSQL rejected."""
    return f"{type(error).__name__}: {ascii(str(error))[1:-1]:.2000}"
