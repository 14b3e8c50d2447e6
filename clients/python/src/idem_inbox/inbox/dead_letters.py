"""Stores dead letters, whatever their ids and bodies are. No verdict is dead before that."""
from ..database.interface import Db, Tx
from ..database.parking import new_substitute_id
from ..messages.envelope import Envelope
from ..messages.error_text import describe
from ..messages.errors import NO_COMMIT, TransactionEnded, UsageError
from ..messages.events import Event
from ..messages.headers import TEXT_BODY, encode_incoming
from ..messages.types import Message, Position, Result, State, bytes_of, key_of, retry
from ..runner.letter_store import state_after
from .options import Base


class DeadLetters(Base[Db, Tx]):
    async def _dead(self, message: Message | Position, error: Exception | None,
                    two_phase: bool = False) -> Result:
        """Without an error, the message is a mismatch."""
        reason, body = describe(error) if error else "mismatch", bytes_of(message.body)
        state: State | None = "parked"
        try:
            if isinstance(message, Position):  # always stored: the stream must move on
                [[outcome]] = await self._tx.statement(
                    self._sql.dead_position, message.stream, message.position, self._consumer,
                    reason, body, message.after)
                if outcome == "duplicate":
                    await self._parking.park_as_substitute(key_of(message), reason, body,
                                                           new_substitute_id())
                    _refuse_commit(error)
                elif outcome != "claimed":
                    return Result("retry", outcome)
            elif self._store_dead and two_phase:
                await self._parking.park(message, reason, new_substitute_id(),
                                         is_mismatch=not error)
            elif self._store_dead:
                headers = encode_incoming(getattr(message, "headers", None),
                                          TEXT_BODY if isinstance(message.body, str) else None)
                state = await self._fail(Envelope(message, body, headers), error)
                if state is None and error:
                    return retry(error)  # another copy was processed; the redelivery compares
            else:
                state = None
        except Exception as storing_error:
            return retry(storing_error)
        return Result("dead", None if error else "mismatch", error, state=state)

    async def _fail(self, envelope: Envelope, error: Exception | None) -> State | None:
        """Returns None if the message has been processed."""
        event = await self._letters.fail(envelope, error, new_substitute_id())
        if event is Event.HALF_DONE:
            _refuse_commit(error)
        return state_after(event)


def _refuse_commit(error: Exception | None) -> None:
    if isinstance(error, TransactionEnded):  # the id is known because the handler committed
        raise UsageError(NO_COMMIT) from error
