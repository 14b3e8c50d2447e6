"""Performs side effects outside the database, in two phases."""
import inspect
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from ..database.interface import Db, Tx, has_handler
from ..database.statements import interval
from ..messages.error_text import describe
from ..messages.errors import (
    ENDED,
    InvalidMessage,
    RetryLater,
    TransactionEnded,
    UsageError,
    classify,
    raise_if_no_verdict,
)
from ..messages.handling import any_running_handler
from ..messages.log import log
from ..messages.returned import ValueReturned, require_nothing
from ..messages.types import Message, Result, bytes_of, key_of, retry
from . import memory
from .processing import Processing, Round

Callback = Callable[..., object]


def _wants_value(on_done: Callback) -> bool:
    """A third parameter with a default keeps it, as in lambda tx, message, order=order."""
    try:
        parameters = inspect.signature(on_done, follow_wrapped=False).parameters.values()
    except (TypeError, ValueError):
        return False
    return sum(each.default is each.empty and each.kind <= each.POSITIONAL_OR_KEYWORD
               for each in parameters) == 3


class SideEffects(Processing[Db, Tx]):
    async def _act(self, message: Message, effect: Callback, was_done: Callback | None,
                   on_done: Callback | None, lease: float) -> list[Result]:
        if not 0 < lease < 1e9:
            raise ValueError("lease must be positive and finite")
        if not callable(effect) or not all(f is None or callable(f) for f in (was_done, on_done)):
            raise UsageError("effect, was_done and on_done must be callable")
        try:
            key = (key_of(message), self._consumer)
            outcome, attempt = await self._begin_attempt(message, lease)
        except Exception as error:
            invalid = classify(error) == "invalid"
            return [await self._dead(message, error, two_phase=True) if invalid else retry(error)]
        done, value = Round(), None
        takes_value = on_done is not None and _wants_value(on_done)

        async def complete(tx: Tx) -> None:
            if (await self._tx.query(tx, self._sql.complete, *key, attempt))[0][0] and on_done:
                has_handler.set(True)
                await self._runtime.call(on_done, tx, message, *[value] * takes_value)
                if not (await self._tx.query_as_consumer(tx, self._sql.is_completed, *key))[0][0]:
                    raise TransactionEnded(ENDED)

        try:
            interrupted = outcome == "needs_reconciliation" and was_done is not None
            if interrupted:
                [[attempt]] = await self._tx.statement(self._sql.takeover, *key, interval(lease))
                outcome = "in_progress"
            if attempt is not None:
                failure = None
                async with self._renewing(key, lease, attempt):
                    if not (interrupted and await self._ask(was_done, message)):
                        failure = self._last_failure(message, attempt) if interrupted else None
                        if failure is None:
                            value, failure = await self._try(message, effect, takes_value)
                if failure is not None:
                    return [await self._give_up(message, attempt, failure)]
                await self._tx.commit(complete, done.late)
                outcome = "claimed"
        except Exception as error:
            return [retry(error)]  # the attempt stays open until its lease ends
        done.outcomes, done.values = [outcome], [value]
        return await self._settle([message], done, two_phase=True)

    @asynccontextmanager
    async def _renewing(self, key: tuple[str, str], lease: float,
                        attempt: int) -> AsyncIterator[None]:
        """Never cancels a renewal, which could leave a shared connection in a transaction."""
        woken, ended, is_over = self._runtime.signal(), self._runtime.signal(), False

        async def renew() -> bool:
            try:
                await woken.wait(lease / 3)
                while not is_over:
                    try:
                        await self._tx.statement(self._sql.extend, *key, interval(lease), attempt)
                    except Exception as error:
                        log.warning("could not renew the lease of message %r: %r", key[0], error)
                    await woken.wait(lease / 3)
                self._end_thread()
            finally:
                ended.set()
            return False  # so that no idle thread stays behind

        self._runtime.launch(renew, ended, is_transaction=False)
        try:
            yield
        finally:
            is_over = True
            woken.set()
            await ended.wait(None)

    async def _begin_attempt(self, message: Message, lease: float) -> tuple[str, int | None]:
        key, handling = (key_of(message), self._consumer), any_running_handler()
        # The names alone do not prove it, since this inbox may be in another database.
        may_be_own = handling is not None and key == (handling.message_id, handling.consumer)
        max_wait = "0" if may_be_own else self._max_wait
        [[outcome, attempt]] = await self._compared(lambda sql: self._tx.statement(
            sql.begin, *key, sql.content(message), interval(lease), max_wait))
        if may_be_own and outcome == "busy":
            raise UsageError("act() would wait for the claim of the handler that calls it;"
                             " use the runner's effects instead")
        return outcome, attempt

    async def _ask(self, was_done: Callback | None, message: Message) -> bool:
        answer = was_done and await self._runtime.call(was_done, message)
        if answer is None:
            raise RuntimeError("it is unknown whether the side effect has happened")
        if not isinstance(answer, bool):
            raise UsageError("was_done must return True, False or None")
        return answer

    def _last_failure(self, message: Message, attempt: int) -> Exception | None:
        """Returns the effect's error if the attempts before this one were the last."""
        trouble = memory.trouble((self._consumer, key_of(message)))
        return trouble.error if attempt - 1 - trouble.postponements >= self._attempts else None

    async def _try(self, message: Message, effect: Callback,
                   takes_value: bool) -> tuple[object, Exception | None]:
        """Returns the value, or an error that ends the attempt.

        Any other error is raised. The effect may still happen, so was_done must wait for the lease.
        """
        try:
            value = await self._runtime.call(effect, message)
            if not takes_value:
                require_nothing(value, ", or give on_done a third parameter for it")
            return value, None
        except InvalidMessage as error:
            return None, error
        except Exception as error:
            raise_if_no_verdict(error)
            trouble = memory.trouble((self._consumer, key_of(message)))
            if isinstance(error, RetryLater):
                trouble.postponements += 1
                return None, error
            waits = (classify(error) in ("transient", "disconnected")
                     and trouble.is_recent(self._retry_for))
            trouble.error = None if waits else error
            raise

    async def _give_up(self, message: Message, attempt: int, error: Exception) -> Result:
        fenced = (key_of(message), self._consumer, attempt)
        if isinstance(error, RetryLater):
            await self._tx.statement(self._sql.abandon, *fenced)
            return retry(error)
        if self._store_dead:
            await self._tx.statement(self._sql.dead_attempt, *fenced, describe(error),
                                     bytes_of(message.body))
        elif isinstance(error, InvalidMessage) and not isinstance(error, ValueReturned):
            await self._tx.statement(self._sql.abandon, *fenced)  # or a replay must reconcile first
        return Result("dead", error=error, state="parked" if self._store_dead else None)
