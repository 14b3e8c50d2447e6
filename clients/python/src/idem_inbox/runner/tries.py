"""One try of a message under a runner: it ends processed or stored."""
import logging
from collections.abc import Awaitable, Callable
from functools import partial

from ..inbox.transactions import Db, Rows, T, Tx
from ..messages.error_text import describe
from ..messages.errors import (
    NO_COMMIT, RunnerStopped, TransactionEnded, UnstorableMessage, UsageError, classify, is_refusal,
    requested_delay,
)
from ..database.job import current_job
from ..messages.envelope import Envelope
from ..database.transactions import Limited, with_settings
from ..messages.log import CauseLog
from ..messages.types import Message, Result, bytes_of, key_of
from ..inbox.processing import ACKS, Round
from ..database.statements import Statements, interval

FIRST_PAUSE = 0.05
LONGEST_PAUSE = 1


class Tries(Limited[Db, Tx]):
    _handler: Callable[[Tx, Message], object]
    _causes: CauseLog

    async def _persist(self, attempt: Callable[[], Awaitable[T]]) -> T:
        """Repeats it for as long as the database is away or refuses."""
        pause = FIRST_PAUSE
        while True:
            try:
                return await attempt()
            except (RunnerStopped, UnstorableMessage, UsageError):
                raise
            except Exception as error:
                self._causes.report("waiting for the database", error)
            await self._sleep(pause)
            pause = min(2 * pause, LONGEST_PAUSE)
            if self._is_stopping:
                raise RunnerStopped

    async def _try(self, envelope: Envelope) -> Result:
        done, error = await self._persist(partial(self._run, envelope, self._sql))
        if error or done.outcomes == ["mismatch"]:
            return await self._fail_try(envelope, error)
        [outcome] = done.outcomes
        if done.has_sent or outcome == "duplicate":
            await self._publish_sent(envelope.message)
        if done.late:
            self._causes.report("was processed, but a callback failed after the commit",
                                done.late[0], envelope.message, logging.ERROR)
            return Result("ack", outcome, done.late[0], value=done.values[0])
        return ACKS[outcome] if self._observe is None else Result(
            "ack", outcome, value=done.values[0])

    async def _run(self, envelope: Envelope, sql: Statements) -> tuple[Round, Exception | None]:
        """Returns the error if it is this try's, and raises it if the claim must be repeated."""
        done = Round()
        try:
            await self._commit(partial(self._claim_and_handle, envelope, sql, done), done.late)
        except Exception as error:
            if self._is_cut_off:
                raise RunnerStopped from None
            if done.outcomes == ["claimed"]:
                return done, error
            kind = classify(error)
            if kind == "invalid" and sql is not self._bytes_sql:  # the body may not be JSON
                return await self._run(envelope, self._bytes_sql)
            # A letter is safe, so it need not hold a slot while its claim is refused.
            if kind == "invalid" or (envelope.is_letter and kind != "disconnected"):
                return done, error
            raise
        [outcome] = done.outcomes
        if outcome in ACKS or outcome == "mismatch":
            return done, None
        unexpected = RuntimeError(f"the claim's outcome is {outcome}")
        if envelope.is_letter or outcome == "needs_reconciliation":  # which waiting cannot end
            return done, unexpected
        raise unexpected

    async def _claim_and_handle(self, envelope: Envelope, sql: Statements, done: Round,
                                tx: Tx) -> None:
        done.outcomes, done.values = [], [None]  # after a conflict, this runs again
        message = envelope.open()
        if envelope.is_letter:
            claim = self._query(tx, with_settings(sql.claim_retry, self._server_limits),
                                message.id, self._consumer, None)
        else:
            claim = self._query(tx, with_settings(sql.claim, self._server_limits),
                                message.id, self._consumer, sql.content(message), None)
        done.outcomes = [(await claim)[0][0]]
        if done.outcomes != ["claimed"]:
            return
        job, was_marked = current_job.get(), self._is_marked(tx)
        assert job
        job.check()
        done.values = [await self._call(self._handler, tx, message)]
        done.has_sent = job.has_sent
        if not (was_marked and self._is_marked(tx)):
            await self._finish(tx, is_batch=False)

    async def _fail_try(self, envelope: Envelope, error: Exception | None) -> Result:
        """Without an error, the message is a mismatch."""
        event = await self._persist(partial(self._store_failure, envelope, error))
        if event is None:  # a commit whose answer was lost, or another copy
            await self._publish_sent(envelope.message)
            return Result("ack", "duplicate", error)
        self._causes.report(event, error, envelope.message,
                            logging.ERROR if "parked" in event else logging.WARNING)
        return Result("dead", None if error else "mismatch", error)

    async def _store_failure(self, envelope: Envelope, error: Exception | None) -> str | None:
        """Returns what became of the message, for the log; None if it has been processed."""
        message = envelope.message
        reason = describe(error) if error else "mismatch"
        again = error is None or classify(error) != "invalid"
        delay = requested_delay(error) if error else None

        async def store(sql: Statements, tx: Tx) -> bool:
            key = (key_of(message), self._consumer)
            if envelope.is_letter:
                [[is_open]] = await self._query(tx, sql.fail_again, *key, reason, again)
            else:
                [[is_open]] = await self._query(tx, sql.fail, *key, reason, envelope.body,
                                                envelope.headers, sql.content(message), again)
            if is_open and delay is not None:
                await self._query(tx, sql.postpone, *key, interval(delay))
            return bool(is_open)

        try:
            is_open = await self._compared(lambda sql: self._own_transaction(partial(store, sql)))
        except Exception as refusal:
            if not is_refusal(refusal):
                raise
            if envelope.is_letter:
                return "failed, and its letter could not be updated"
            await self._park(message, error, reason)
            return "was parked"
        if error is None:
            return "was parked, because its id is known with other content"
        if is_open:
            return "failed, and will be retried" if again and not envelope.is_last else "was parked"
        if isinstance(error, TransactionEnded):
            await self._dead_as_substitute(message.id, error, reason, envelope.body)
            return f"was parked half done, because {NO_COMMIT}"
        return None

    async def _park(self, message: Message, error: Exception | None, reason: str) -> None:
        try:
            await self._dead_with_payload(message, error, reason, bytes_of(message.body))
        except Exception as refusal:
            if classify(refusal) != "invalid":
                raise
            self._causes.report("cannot be stored", refusal, message, logging.ERROR)
            raise UnstorableMessage(describe(refusal)) from error

    def _refuse_commit(self, error: TransactionEnded) -> None:
        """A runner parks the message and logs the mistake, but goes on."""

    async def _store_received(self, envelope: Envelope) -> Result | None:
        """Returns None if the inbox refuses it, so that it has to be tried at once."""
        message = envelope.message

        def receive(sql: Statements) -> Awaitable[Rows]:
            return self._statement(sql.receive, key_of(message), self._consumer, envelope.body,
                                   envelope.headers, sql.content(message), "0")

        try:
            [[is_stored]] = await self._compared(receive)
        except Exception as error:
            if not is_refusal(error):
                raise
            return None
        return Result("ack", "received" if is_stored else "duplicate")

    async def _publish_sent(self, message: Message) -> None:
        """What fails here is left to the sweeper."""
        if self._publish:
            with self._causes.catching("publishing failed"):
                for failure in (await self._publish_for([message], float("inf"))).values():
                    self._causes.report("has an outgoing message that was not published",
                                        failure.error, message)
