"""Stores a message before process() says retry, because a broker may drop it instead."""
from ..database.interface import Db, Rows, Tx
from ..database.statements import Statements, interval
from ..messages.envelope import Envelope
from ..messages.error_text import describe
from ..messages.errors import UsageError, is_refusal, raise_if_no_verdict
from ..messages.log import log
from ..messages.types import Message, key_of
from . import memory
from .options import LONGEST_PAUSE, Base

LISTED_AFTER = 10  # deliveries; by default, RabbitMQ 4 drops a message after 20
LONGEST_WAIT = 86400  # retry_for may be infinite


def _delivery_count(message: Message) -> int:
    headers = getattr(message, "headers", None)
    count = headers.get("x-delivery-count") if isinstance(headers, dict) else None
    return count if isinstance(count, int) else 0


class Keeping(Base[Db, Tx]):
    async def _keep(self, messages: list[Message], error: Exception) -> None:
        """Best effort: the verdict is retry in any case."""
        try:
            for message in messages:
                if self._store_dead and message.body is not None:
                    await self._keep_one(message, error)
        except Exception as failure:
            if not isinstance(failure, UsageError):  # such as a connection that is closed now
                raise_if_no_verdict(failure)
            log.warning("consumer %a: only the broker keeps a message to retry (%s)",
                        self._consumer, describe(failure))

    async def _keep_one(self, message: Message, error: Exception) -> None:
        envelope, key = Envelope.of(message), (key_of(message), self._consumer)
        trouble = memory.trouble((self._consumer, key[0]))
        trouble.retries += 1
        is_at_risk = trouble.retries == LISTED_AFTER or _delivery_count(message) >= LISTED_AFTER
        # The copy lacks the fields of a subclass of Message, so it must not overtake the broker's.
        # Each redelivery postpones it, and by more than the pause that precedes the next one.
        seconds = max(self._retry_for, 2 * max(self._pause, LONGEST_PAUSE))
        delay = interval(min(seconds, LONGEST_WAIT))

        async def receive(sql: Statements) -> Rows:
            return await self._tx.statement(sql.receive, *key, envelope.body, envelope.headers,
                                            sql.content(message), delay)

        async def postpone(tx: Tx) -> None:
            if is_at_risk:  # without a body, so that the broker's next copy is still claimed
                await self._tx.query(tx, self._sql.fail_again, *key, describe(error), True)
            await self._tx.query(tx, self._sql.postpone, *key, delay)

        try:
            [[is_open, *_]] = await self._compared(receive)
        except Exception as refusal:
            if not is_refusal(refusal):
                raise
            return
        if is_open:
            await self._tx.run(postpone)
