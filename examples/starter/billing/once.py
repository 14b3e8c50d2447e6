from collections.abc import AsyncGenerator, Awaitable, Callable, Generator

from django.db import DatabaseError, connections, transaction


class LostClaim(RuntimeError):
    """The work has ended its transaction. Do not repeat the message."""


def once(message_id: str | int, consumer: str, work: Callable[[], object],
         using: str = "default") -> bool:
    if isinstance(message_id, float):
        raise TypeError("a float is no message id, because it may have been rounded")
    db, message, lost = connections[using], [message_id, consumer], False
    if not (transaction.get_autocommit(using) or db.in_atomic_block):
        raise RuntimeError("autocommit is off, so atomic() would not commit")
    try:
        with transaction.atomic(using), db.cursor() as cursor:
            cursor.execute("SELECT inbox.idem_claim(CAST(%s AS text), %s)::text", message)
            (outcome,) = cursor.fetchone()
            if outcome == "duplicate":
                return False
            if outcome != "claimed":
                raise RuntimeError(f"message {message_id} is {outcome}")
            try:
                if isinstance(work(), (Awaitable, Generator, AsyncGenerator)):
                    raise TypeError("the work must be neither async nor a generator")
            finally:
                lost = not db.in_atomic_block  # the work has reconnected
            try:
                cursor.execute("SELECT inbox.idem_complete(CAST(%s AS text), %s)", message)
            except DatabaseError as error:
                cause = error.__cause__  # from psycopg 3 or 2
                lost |= getattr(cause, "sqlstate", getattr(cause, "pgcode", None)) == "P0002"
                raise
            return True
    finally:
        if lost:  # even if the rollback has failed
            raise LostClaim(message_id)
