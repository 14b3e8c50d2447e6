"""Parks the messages that idem_fail() refuses, whatever their ids and bodies are."""
from collections.abc import Awaitable, Callable
from uuid import uuid4

from ..messages.envelope import Envelope
from ..messages.errors import InvalidMessage, classify
from ..messages.headers import NO_ID, with_note
from ..messages.names import valid_id
from ..messages.sizes import check_payload, is_too_large_to_retry
from ..messages.types import Message, Result, bytes_of, key_of
from .consumer import Consumer
from .interface import Rows

SUBSTITUTE = "substitute:"


def new_substitute_id() -> str:
    return f"{SUBSTITUTE}{uuid4()}"


def _naming(own_id: object, reason: str) -> str:
    return f"id {own_id!a:.1100}: {reason}"


class Parking:
    def __init__(self, consumer: Consumer, statement: Callable[..., Awaitable[Rows]]) -> None:
        self._consumer = consumer
        self._statement = statement

    async def park(self, message: Message, reason: str, substitute_id: str, is_mismatch: bool,
                   order_key: str | None = None) -> None:
        check_payload(body := bytes_of(message.body))
        if is_mismatch:
            await self._statement(self._consumer.sql.dead, key_of(message), self._consumer.name,
                                  reason, body)
        elif not await self._park_if_new(message, reason, body, order_key):
            await self.park_as_substitute(message.id, reason, body, substitute_id)

    async def park_as_substitute(self, own_id: object, reason: str, body: bytes | None,
                                 substitute_id: str) -> None:
        """Repeating it with the same substitute stores nothing more."""
        check_payload(body)
        key = (substitute_id, self._consumer.name)
        await self._statement(self._consumer.sql.dead_if_new, *key, _naming(own_id, reason), body,
                              *key, new_id=substitute_id)

    async def park_without_id(self, envelope: Envelope, substitute_id: str, reason: str) -> None:
        """Keeps it whole if its size allows, so that it can be processed once its id is known."""
        own_id = envelope.message.id
        headers = with_note(envelope.headers, NO_ID, valid_id(own_id) or "")
        if not is_too_large_to_retry(body := envelope.body):
            try:
                await self._statement(self._consumer.sql.fail, substitute_id, self._consumer.name,
                                      _naming(own_id, reason), body, headers, None, False,
                                      new_id=substitute_id)
                return
            except Exception as error:
                if classify(error) != "invalid":
                    raise
        await self.park_as_substitute(own_id, reason, bytes_of(envelope.message.body),
                                      substitute_id)

    async def park_again(self, letter: Message, reason: str) -> Result:
        await self._statement(self._consumer.sql.fail_again, letter.id, self._consumer.name,
                              reason, False)
        return Result("dead", state="parked", error=InvalidMessage(
            "the letter lacks its own id or its body; publish the message again"))

    async def _park_if_new(self, message: Message, reason: str, body: bytes | None,
                           order_key: str | None) -> bool:
        sql = self._consumer.sql
        try:
            key = (key_of(message), self._consumer.name)
            if order_key is None:
                rows = await self._statement(sql.dead_if_new, *key, reason, body, *key,
                                             new_id=key[0])
            else:
                rows = await self._statement(sql.dead_in_line_if_new, *key, reason, body,
                                             *key, order_key, *key, new_id=key[0])
        except Exception as error:
            if classify(error) != "invalid":
                raise
            return False
        return bool(rows and rows[0][0])
