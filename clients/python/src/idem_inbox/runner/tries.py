"""One try of a message under a runner: it ends processed or stored."""
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass, field
from functools import partial
from typing import Literal

from ..database.confirmation import require_claim, transaction_id
from ..database.consumer import Consumer
from ..database.driver import Loan
from ..database.parking import new_substitute_id
from ..database.statements import Statements
from ..database.time_limits import Job
from ..database.transactions import Transactions
from ..messages import tracing
from ..messages.envelope import Envelope
from ..messages.errors import RunnerStopped, classify
from ..messages.events import CauseLog, Event
from ..messages.types import ACKS, Call, Message, Result, key_of
from ..order.lanes import InTurn, PublishingOrder
from ..outbox.handler_outbox import HandlerOutbox
from ..runtime.interface import Runtime
from .handler import Handler
from .letter_store import LetterStore, state_after

EXPECTED = {*ACKS, "mismatch", "out_of_order"}  # outcomes of any claim

Observe = Callable[[Call], AbstractContextManager[object]]


@dataclass(slots=True)
class Progress:
    """How far one transaction got."""

    job: Job
    outcome: str | None = None  # None if the claim failed
    value: object = None
    late: list[Exception] = field(default_factory=list)


def _must_claim_again(envelope: Envelope, job: Job, error: Exception) -> bool:
    """Whether a failed claim is waited out, rather than counted against the message."""
    kind = classify(error)
    if kind == "invalid":
        return False
    # A letter is safe, so it need not hold a slot while its claim is merely refused.
    return not envelope.is_letter or kind == "disconnected" or job.has_lost_connection(error)


class Tries:
    def __init__(self, consumer: Consumer, handler: Handler, runtime: Runtime,
                 transactions: Transactions, letters: LetterStore, outbox: HandlerOutbox,
                 observe: Observe | None, log: CauseLog) -> None:
        self._consumer = consumer
        self._handler = handler
        self._transactions = transactions
        self._letters = letters
        self._outbox = outbox
        self._log = log
        self._observe = observe
        self._publishing = PublishingOrder(runtime.signal)

    def observed(self, operation: Literal["process", "retry", "receive"], message: Message,
                 work: Awaitable[Result]) -> Awaitable[Result]:
        """Encloses work in the observe hook, whose failure must not decide a message's fate."""
        if self._observe is None:
            return work
        return self._enclose(self._observe, Call(self._consumer.name, operation, [message]), work)

    async def _enclose(self, observe: Observe, call: Call, work: Awaitable[Result]) -> Result:
        entered = ExitStack()
        with self._log.catching(Event.OBSERVE_FAILED):
            entered.enter_context(observe(call))
        try:
            call.results.append(result := await work)
            return result
        finally:
            with self._log.catching(Event.OBSERVE_FAILED):
                entered.close()

    async def run(self, envelope: Envelope) -> Result:
        """If the outcome is out_of_order, the caller has to store the message."""
        with tracing.consumer_span(self._consumer.name, envelope) as span:
            if envelope.key:
                result = await self._publishing.run_try(envelope.key, partial(self._run, envelope))
            else:
                result = await self._run(envelope, None)
            if span and result.error:
                tracing.record_failure(span, result.error)
            return result

    async def _run(self, envelope: Envelope, in_turn: InTurn | None) -> Result:
        done, error = await self._transactions.persist(
            partial(self._commit, envelope, self._consumer.sql), until=envelope.waits_until)
        if error or done.outcome == "mismatch":
            return await self.fail(envelope, error)
        if done.outcome == "busy":
            return Result("retry", "busy")
        if done.job.has_sent_keyed:
            self._outbox.wake_dispatcher()
        if done.job.has_sent or done.outcome == "duplicate":
            publish = partial(self.publish_sent, envelope, done.outcome == "duplicate")
            await (in_turn(publish) if in_turn else publish())
        if done.outcome == "claimed" and done.value is None and not done.late:
            return ACKS["claimed"]  # a frozen dataclass is slow to build
        late = done.late[0] if done.late else None
        if late:
            self._log.report(Event.CALLBACK_FAILED, late, envelope.message)
        return Result("ack", done.outcome, late, value=done.value)

    async def publish_sent(self, envelope: Envelope, is_duplicate: bool = True) -> None:
        await self._outbox.deliver_sent(envelope.message, envelope.is_letter, is_duplicate)

    async def _commit(self, envelope: Envelope,
                      sql: Statements) -> tuple[Progress, Exception | None]:
        """Returns the error if it is this try's, and raises it if the claim must be repeated."""
        done = Progress(job := Job())
        try:
            await self._transactions.run_try(
                job, partial(self._claim_and_handle, envelope, sql, done), done.late)
        except Exception as error:
            if isinstance(error, RunnerStopped) and self._transactions.is_stopping:
                raise
            if done.outcome == "claimed":
                return done, error
            if classify(error) == "invalid" and sql is not self._consumer.bytes_sql:
                return await self._commit(envelope, self._consumer.bytes_sql)  # it may not be JSON
            if _must_claim_again(envelope, job, error):
                raise
            return done, error
        if done.outcome in EXPECTED or (done.outcome == "busy" and envelope.is_letter):
            return done, None
        unexpected = RuntimeError(f"the claim's outcome is {done.outcome}")
        if envelope.is_letter or done.outcome == "needs_reconciliation":  # which waiting cannot end
            return done, unexpected
        raise unexpected

    async def _claim_and_handle(self, envelope: Envelope, sql: Statements, done: Progress,
                                loan: Loan) -> None:
        done.outcome = done.value = None  # after a conflict, this runs again
        message = envelope.open()
        key = (key_of(message), self._consumer.name)
        sql, content = self._consumer.for_claim(sql, message)
        if envelope.is_letter:
            done.outcome = await self._transactions.claim(loan, sql.claim_letter, *key)
        elif envelope.key:
            done.outcome = await self._transactions.claim(loan, sql.claim_in_order, *key,
                                                          envelope.key, content)
        else:
            done.outcome = await self._transactions.claim(loan, sql.claim_delivery, *key, content)
        if done.outcome == "duplicate":
            await self._letters.await_standby(loan.tx)
        if done.outcome != "claimed":
            transaction_id.set(0)
            return
        done.job.check()
        done.value = await self._handler.call(done.job, loan.tx, message)
        done.job.check()
        require_claim(await self._transactions.finish(loan, sql.finish))

    async def fail(self, envelope: Envelope, error: Exception | None,
                   is_patient: bool = True) -> Result:
        """Without an error, the message is a mismatch. A patient call waits for the database."""
        substitute_id = new_substitute_id()
        store = partial(self._letters.fail, envelope, error, substitute_id)
        event = await (self._transactions.persist(store, until=envelope.waits_until) if is_patient
                       else store())
        if event is None:  # a commit whose answer was lost, or another copy
            self._log.report(Event.PROCESSED_DESPITE_ERROR, error, envelope.message)
            await self.publish_sent(envelope)
            return Result("ack", "duplicate", error)
        stored = Message(substitute_id) if event is Event.PARKED_WITHOUT_ID else envelope.message
        if envelope.is_id_unknown:  # it may have an id, and the error says that find_id failed
            event = Event.PARKED
        self._log.report(event, error, stored)
        return Result("dead", None if error else "mismatch", error, state=state_after(event))
