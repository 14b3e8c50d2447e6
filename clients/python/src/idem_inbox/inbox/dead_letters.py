"""Stores dead letters, whatever their ids and bodies are. No verdict is dead before that."""

from ..database.interface import Db, Tx
from ..messages.error_text import describe
from ..messages.errors import NO_COMMIT, TransactionEnded, UsageError, classify
from ..messages.headers import TEXT_BODY, encode_incoming
from ..messages.sizes import is_too_large_to_retry
from ..messages.types import Message, Position, Result, bytes_of, key_of, retry
from .options import Base


class DeadLetters(Base[Db, Tx]):
    async def _dead(self, message: Message | Position, error: Exception | None,
                    two_phase: bool = False) -> Result:
        """Without an error, the message is a mismatch."""
        failure = (describe(error) if error else "mismatch", bytes_of(message.body))
        try:
            if isinstance(message, Position):  # always stored: the stream must move on
                [[outcome]] = await self._tx.statement(
                    self._sql.dead_position, message.stream, message.position, self._consumer,
                    *failure, message.after)
                if outcome == "duplicate":
                    await self._dead_as_substitute(key_of(message), error, *failure)
                elif outcome != "claimed":
                    return Result("retry", outcome)
            elif self._store_dead:
                stored = None if two_phase else await self._fail(message, error, *failure)
                if stored is None:
                    if not await self._parking.park(message, failure[0], is_mismatch=not error):
                        _refuse_commit(error)
                elif not stored and isinstance(error, TransactionEnded):
                    await self._dead_as_substitute(message.id, error, *failure)
                elif not stored and error:  # another copy was processed; the redelivery compares
                    return retry(error)
        except Exception as storing_error:
            return retry(storing_error)
        return Result("dead", None if error else "mismatch", error)

    async def _fail(self, message: Message, error: Exception | None, reason: str,
                    body: bytes | None) -> bool | None:
        """Returns None if idem_fail() refuses the id or the size."""
        if is_too_large_to_retry(body):
            return None
        headers = encode_incoming(getattr(message, "headers", None),
                                  TEXT_BODY if isinstance(message.body, str) else None)
        again = error is None or classify(error) != "invalid"
        try:
            [[is_open]] = await self._compared(lambda sql: self._tx.statement(
                sql.fail, key_of(message), self._consumer, reason, body, headers,
                sql.content(message), again))
        except Exception as refusal:
            if classify(refusal) != "invalid":
                raise
            return None
        return bool(is_open)

    async def _dead_as_substitute(self, own_id: object, error: Exception | None, reason: str,
                                  body: bytes | None) -> None:
        await self._parking.park_as_substitute(own_id, reason, body)
        _refuse_commit(error)


def _refuse_commit(error: Exception | None) -> None:
    if isinstance(error, TransactionEnded):  # the id is known because the handler committed
        raise UsageError(NO_COMMIT) from error
