"""Stores the messages that a runner has not processed, and takes them when they are due."""
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, NamedTuple

from ..database.consumer import Consumer
from ..database.interface import Rows, T
from ..database.parking import Parking
from ..database.statements import AWAIT_STANDBY, Statements, interval
from ..database.transactions import Transactions
from ..messages.envelope import Envelope
from ..messages.error_text import describe
from ..messages.errors import (
    TransactionEnded,
    UnstorableMessage,
    classify,
    is_refusal,
    requested_delay,
)
from ..messages.events import CauseLog, Event
from ..messages.types import Message, Result, key_of


class Letter(NamedTuple):
    message_id: str
    body: bytes | None
    headers: str | None
    payload: str | None
    failures: int
    reason: str
    is_last: bool
    was_reported: bool  # or else its last try may have killed the process


class LetterStore:
    def __init__(self, consumer: Consumer, transactions: Transactions, log: CauseLog) -> None:
        self._consumer = consumer
        self._transactions = transactions
        self._log = log
        self.parking = Parking(consumer, self._durable_statement)
        self.is_portable = False

    async def await_standby(self, tx: Any) -> None:
        """For a transaction that may write nothing, because it finds an earlier one's record.

        If the earlier COMMIT was cancelled, that record may exist on the primary alone. The
        extension then waits for the standby by itself.
        """
        if self.is_portable:
            await self._transactions.query(tx, AWAIT_STANDBY)

    async def receive(self, envelope: Envelope) -> Result | None:
        """Returns None if the inbox refuses it, so that it has to be tried at once."""
        message = envelope.message

        def store(sql: Statements) -> Awaitable[Rows]:
            # A burst of these must not keep the slots from their connections.
            return self._durable_statement(
                sql.receive, key_of(message), self._consumer.name, envelope.body, envelope.headers,
                sql.content(message), "0", is_urgent=False)

        try:
            [[is_stored]] = await self._consumer.compared(store)
        except Exception as error:
            if not is_refusal(error):
                raise
            return None
        return Result("ack", "received" if is_stored else "duplicate")

    async def fail(self, envelope: Envelope, error: Exception | None) -> Event | None:
        """Returns what became of the message, or None if it has been processed.

        Without an error, the message is a mismatch.
        """
        message, query = envelope.message, self._transactions.query
        reason = describe(error) if error else "mismatch"
        again = error is None or classify(error) != "invalid"
        delay = requested_delay(error) if error else None

        async def store(sql: Statements, tx: Any) -> bool:
            key = (key_of(message), self._consumer.name)
            if envelope.is_letter:
                [[is_open]] = await query(tx, sql.fail_again, *key, reason, again)
            else:
                [[is_open]] = await query(tx, sql.fail, *key, reason, envelope.body,
                                          envelope.headers, sql.content(message), again)
            if is_open and delay is not None:
                await query(tx, sql.postpone, *key, interval(delay))
            return bool(is_open)

        try:
            is_open = await self._consumer.compared(lambda sql: self._durably(partial(store, sql)))
        except Exception as refusal:
            if not is_refusal(refusal):
                raise
            if envelope.is_letter:
                return Event.LETTER_NOT_UPDATED
            await self._park(message, error, reason)
            return Event.PARKED
        if error is None:
            return Event.MISMATCH
        if is_open:
            return Event.WILL_RETRY if again and not envelope.is_last else Event.PARKED
        if isinstance(error, TransactionEnded):
            await self.parking.park_as_substitute(message.id, reason, envelope.body)
            return Event.HALF_DONE
        return None

    async def take(self, count: int, most_unreported: int) -> list[Letter]:
        rows = await self._transactions.statement(
            self._consumer.sql.retry_take, self._consumer.name, count,
            interval(self._transactions.lease), most_unreported)
        return [Letter(*row) for row in rows]

    async def postpone(self, message_id: str, seconds: float) -> None:
        await self._transactions.statement(self._consumer.sql.postpone, message_id,
                                           self._consumer.name, interval(seconds))

    async def _park(self, message: Message, error: Exception | None, reason: str) -> None:
        try:
            await self.parking.park(message, reason, is_mismatch=not error)
        except Exception as refusal:
            if classify(refusal) != "invalid":
                raise
            self._log.report(Event.UNSTORABLE, refusal, message)
            raise UnstorableMessage(describe(refusal)) from error

    async def _durable_statement(self, sql: str, *values: object, is_urgent: bool = True) -> Rows:
        return await self._durably(lambda tx: self._transactions.query(tx, sql, *values), is_urgent)

    async def _durably(self, store: Callable[[Any], Awaitable[T]], is_urgent: bool = True) -> T:
        async def work(tx: Any) -> T:
            result = await store(tx)
            await self.await_standby(tx)
            return result

        return await self._transactions.run(work, is_urgent)
