"""The application's part of the consumers in this directory. Replace it with your own."""
from collections.abc import Callable

from idem_inbox import Message, Position
from psycopg import Connection


def reserve(consumer: str) -> Callable[[Connection[object], Message | Position], object]:
    """Returns the handler, which writes through the transaction that it is given."""
    return lambda tx, message: tx.execute(
        """INSERT INTO reservation
           SELECT %s, (d->>'order_id')::int, d->>'title', (d->>'copies')::int
           FROM (SELECT convert_from(%s, 'UTF8')::jsonb->'data') AS message (d)""",
        (consumer, message.body))
