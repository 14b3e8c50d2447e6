from collections.abc import AsyncGenerator, Awaitable, Callable, Generator

from django.db import connections, transaction


class LostClaim(RuntimeError):
    """The work has ended its transaction. Do not repeat the message."""


def once(message_id: str, consumer: str, work: Callable[[], object],
         using: str = "default") -> bool:
    if isinstance(message_id, float):
        raise TypeError("a float is no message id, because it may have been rounded")
    db = connections[using]
    if not (transaction.get_autocommit(using) or db.in_atomic_block):
        raise RuntimeError("autocommit is off, so atomic() would not commit")
    with transaction.atomic(using, durable=True), db.cursor() as cursor:
        cursor.execute("SELECT inbox.idem_claim(%s::text, %s)::text", [message_id, consumer])
        (outcome,) = cursor.fetchone()
        if outcome == "claimed":
            try:
                if isinstance(work(), (Awaitable, Generator, AsyncGenerator)):
                    raise TypeError("the work must be neither async nor a generator")
            finally:
                if not db.in_atomic_block:  # its writes since then have committed
                    raise LostClaim(f"the work of message {message_id} has reconnected")
            cursor.execute("SELECT inbox.idem_complete()")
            if not cursor.fetchone()[0]:
                raise LostClaim(f"message {message_id} has lost its claim")
        elif outcome != "duplicate":
            raise RuntimeError(f"message {message_id} is {outcome}")
    return bool(outcome == "claimed")
