"""Stores a handler's outgoing messages and deletes the confirmed ones."""
import time
from collections.abc import Awaitable, Callable
from functools import partial

from ..database.consumer import Consumer
from ..database.interface import Database, Rows
from ..messages.errors import follows_end
from ..messages.handling import any_running_handler, running_handler
from ..messages.types import Message, Position, key_of

DELETE_EVERY = 1  # seconds; a crash repeats no more than was published in that time


class Confirmed:
    def __init__(self, consumer: Consumer, database: Database) -> None:
        self._delete = partial(database.statement, consumer.sql.sent)
        self._deleted_at = time.monotonic()
        self.ids: list[str] = []

    async def delete(self, only_if_due: bool = False) -> None:
        if self.ids and not (only_if_due and time.monotonic() < self._deleted_at + DELETE_EVERY):
            await self._delete(self.ids)
            self.ids, self._deleted_at = [], time.monotonic()


async def store_outgoing(query: Callable[..., Awaitable[Rows]], tx: object, consumer: Consumer,
                         cause: Message | Position, destination: str, body: bytes | None,
                         headers: str | None) -> str:
    """Returns its id."""
    try:
        [[new_id]] = await query(tx, consumer.sql.send, destination, body, headers, key_of(cause),
                                 consumer.name)
    except Exception as error:
        if follows_end(error) and (call := any_running_handler()):
            call.late_send = error
        raise
    if (handling := running_handler()) and handling.sent is not None:
        handling.sent.append((new_id, destination, body, headers))
    return str(new_id)
