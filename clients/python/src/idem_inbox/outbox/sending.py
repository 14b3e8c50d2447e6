"""Stores an outgoing message under a handler's claim, for a runner or an Inbox."""
from collections.abc import Awaitable, Callable

from ..database.consumer import Consumer
from ..database.interface import Rows
from ..messages.errors import follows_end
from ..messages.handling import any_running_handler, running_handler
from ..messages.types import Message, Position, key_of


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
