"""What surrounds each call: the hook, the log and the pause. And the retry of dead letters."""
import time
from collections.abc import Awaitable, Callable, Sequence
from functools import cached_property, partial
from typing import Literal

from ..database.interface import Db, Rows, Tx
from ..database.statements import interval
from ..messages.envelope import Envelope
from ..messages.error_text import describe
from ..messages.errors import RetryLater, UsageError, raise_if_no_verdict
from ..messages.handling import any_running_handler
from ..messages.log import log, log_result, remedy
from ..messages.types import Call, Message, Position, Result, key_of, label_of
from ..runner.retries import Retries
from . import memory
from .chore import Chore
from .options import LONGEST_PAUSE
from .processing import Round
from .side_effects import SideEffects

Operation = Literal["process", "act", "retry"]

RETRY_LIMIT = 100
RETRY_SECONDS = 5  # of run_due(), which keeps the consumer from its broker meanwhile
SWEEP_AFTER = 60
LEASE_SECONDS = 60


class Core(SideEffects[Db, Tx]):
    _errors_in_a_row = 0

    async def _deliver(self, operation: Operation, messages: Sequence[Message | Position],
                       work: Awaitable[list[Result]]) -> list[Result]:
        """Pauses before a retry, because a broker may redeliver at once."""
        results = await self._observed(operation, messages, work)
        retries = []
        for result in results:
            if result.verdict == "retry":
                retries.append(result.error)
            elif result.verdict == "ack":  # so one bad message does not slow down the others
                self._errors_in_a_row = 0
        if retries:
            pause = self._pause
            if any(error and not isinstance(error, RetryLater) for error in retries):
                pause = max(pause, min(pause * 2 ** min(self._errors_in_a_row, 30), LONGEST_PAUSE))
                self._errors_in_a_row += 1
            await self._runtime.sleep(pause)
        return results

    async def _deliver_act(self, message: Message, work: Awaitable[list[Result]]) -> Result:
        """A handler that ignored the verdict would commit without its side effect."""
        [result] = await self._deliver("act", [message], work)
        if not (handler := any_running_handler()):
            return result
        if result.verdict != "ack":
            why = describe(result.error) if result.error else result.outcome
            raise RuntimeError("act() has neither performed its side effect nor found it done"
                               f" ({why})") from result.error
        # Only a duplicate counts, because the same names may belong to another inbox.
        names = (self._consumer, key_of(message))
        if result.outcome == "duplicate" and names in handler.acts:
            raise UsageError("this handler has already called act() with the same id and consumer,"
                             " so the second side effect was not performed; use another consumer's"
                             " name for it")
        handler.acts.add(names)
        return result

    async def _observed(self, operation: Operation, messages: Sequence[Message | Position],
                        work: Awaitable[list[Result]]) -> list[Result]:
        if self._observe is None:
            return self._report(messages, await work)
        call = Call(self._consumer, operation, messages)
        with self._observe(call):
            results = self._report(messages, await work)
            call.results.extend(results)
            return results
        raise UsageError("observe must not suppress exceptions")

    def _report(self, messages: Sequence[Message | Position],
                results: list[Result]) -> list[Result]:
        for message, result in zip(messages, results, strict=True):
            if result.verdict != "ack" or result.error is not None:
                log_result(self._consumer, message, result)
            if memory.troubles and result.verdict != "retry":
                memory.forget_trouble((self._consumer, label_of(message)))
        return results

    async def _retry_due(self, handler: Callable[[Tx, Message], object], limit: int,
                         seconds: float | None = None) -> int:
        """seconds: when to take no more letters, and how long to wait for a letter's holder."""
        if not callable(handler):
            raise UsageError("the handler must be callable")
        rounds: list[Round] = []  # those that have committed
        started = time.monotonic()
        max_wait = self._max_wait or (None if seconds is None else interval(seconds))
        retries = Retries(self._letters, self._log, LEASE_SECONDS,
                          partial(self._retry_letter, max_wait, handler, rounds),
                          self._observed_retry)
        # One at a time: taking counts an attempt, and a letter may be slow or end the process.
        for _ in range(limit):
            if not await retries.run_pass(1, may_risk=True) or (
                    seconds is not None and time.monotonic() >= started + seconds):
                break
        return sum(done.outcomes == ["claimed"] for done in rounds)

    async def _observed_retry(self, message: Message, work: Awaitable[Result]) -> Result:
        async def as_list() -> list[Result]:
            return [await work]

        return (await self._observed("retry", [message], as_list()))[0]

    async def _retry_letter(self, max_wait: str | None, handler: Callable[[Tx, Message], object],
                            rounds: list[Round], envelope: Envelope) -> Result:
        message, done = envelope.open(), Round()

        def claim(tx: Tx) -> Awaitable[Rows]:
            return self._tx.query(tx, self._sql.claim_retry, message.id, self._consumer, max_wait)

        try:
            await self._tx.commit(partial(self._work, claim, [message], handler, done), done.late)
        except Exception as error:
            raise_if_no_verdict(error)
            return Result("dead", error=error, state=await self._fail(envelope, error))
        rounds.append(done)
        return (await self._settle([message], done))[0]

    @cached_property
    def _chores(self) -> tuple[Chore, Chore]:
        return Chore(self._consumer, "sweeping"), Chore(self._consumer, "retrying")

    async def _run_due(self, handler: Callable[[Tx, Message], object], every: float) -> None:
        sweeping, retrying = self._chores
        if self._outbox.publish:
            await self._do(sweeping, every, partial(self._outbox.sweep, SWEEP_AFTER))
        processed = await self._do(
            retrying, every, partial(self._retry_due, handler, RETRY_LIMIT, RETRY_SECONDS))
        if processed == RETRY_LIMIT:  # more may be due
            retrying.hurry()

    async def _do(self, chore: Chore, every: float, work: Callable[[], Awaitable[int]]) -> int:
        # Calls that overlap on one connection cannot both use it, which is no mistake.
        overlaps = any(each.runs for each in self._chores)
        try:
            return await chore.run(every, work)
        except Exception as error:
            if not (overlaps and isinstance(error, UsageError)):
                raise_if_no_verdict(error)
            log.warning("consumer %a: %s failed, and will be repeated (%s)%s", self._consumer,
                        chore.name, describe(error), remedy(error), exc_info=error)
            return 0
