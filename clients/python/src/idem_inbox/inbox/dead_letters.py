"""Stores dead letters, whatever their ids and bodies are. No verdict is dead before that."""
from uuid import uuid4

from .transactions import Base, Db, Tx, retry
from ..messages.error_text import describe
from ..messages.errors import NO_COMMIT, InvalidMessage, TransactionEnded, UsageError, classify
from ..messages.headers import TEXT_BODY, encode_incoming
from ..messages.types import Message, Position, Result, bytes_of, key_of

SUBSTITUTE = "substitute:"


def can_be_retried(message_id: str, body: object, payload: object) -> bool:
    """Under a substitute id, the inbox cannot tell whether the work was done before."""
    return not (body is None and payload is None or message_id.startswith(SUBSTITUTE))


class DeadLetters(Base[Db, Tx]):
    async def _dead(self, message: Message | Position, error: Exception | None,
                    two_phase: bool = False) -> Result:
        """Without an error, the message is a mismatch."""
        failure = (describe(error) if error else "mismatch", bytes_of(message.body))
        try:
            if isinstance(message, Position):  # always stored: the stream must move on
                [[outcome]] = await self._statement(
                    self._sql.dead_position, message.stream, message.position, self._consumer,
                    *failure, message.after)
                if outcome == "duplicate":
                    await self._dead_as_substitute(key_of(message), error, *failure)
                elif outcome != "claimed":
                    return Result("retry", outcome)
            elif self._store_dead:
                stored = None if two_phase else await self._fail(message, error, *failure)
                if stored is None:
                    await self._dead_with_payload(message, error, *failure)
                elif not stored and isinstance(error, TransactionEnded):
                    await self._dead_as_substitute(message.id, error, *failure)
                elif not stored and error:  # another copy was processed; the redelivery compares
                    return retry(error)
        except Exception as storing_error:
            return retry(storing_error)
        return Result("dead", None if error else "mismatch", error)

    async def _fail(self, message: Message, error: Exception | None, reason: str,
                    body: bytes | None) -> bool | None:
        """Returns None if idem_fail() is unavailable, or refuses the id or the size."""
        headers = encode_incoming(getattr(message, "headers", None),
                                  TEXT_BODY if isinstance(message.body, str) else None)
        again = error is None or classify(error) != "invalid"
        try:
            rows = await self._compared(lambda sql: self._if_available(
                "idem_fail", sql.fail, key_of(message), self._consumer, reason, body, headers,
                sql.content(message), again))
        except Exception as refusal:
            if classify(refusal) != "invalid":
                raise
            return None
        return None if rows is None else bool(rows[0][0])

    async def _park_again(self, letter: Message, reason: str) -> list[Result]:
        await self._statement(self._sql.fail_again, letter.id, self._consumer, reason, False)
        return [Result("dead", error=InvalidMessage(
            "the letter lacks its own id or its body; publish the message again"))]

    async def _dead_with_payload(self, message: Message, error: Exception | None, reason: str,
                                 body: bytes | None) -> None:
        if not error:
            await self._statement(self._sql.dead, key_of(message), self._consumer, reason, body)
        elif not await self._dead_if_new(message, reason, body):
            await self._dead_as_substitute(message.id, error, reason, body)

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
        await self._statement(self._sql.dead, f"{SUBSTITUTE}{uuid4()}", self._consumer,
                              f"id {own_id!a:.1100}: {reason}", body)
        if isinstance(error, TransactionEnded):  # the id is known because the handler committed
            self._refuse_commit(error)

    def _refuse_commit(self, error: TransactionEnded) -> None:
        raise UsageError(NO_COMMIT) from error
