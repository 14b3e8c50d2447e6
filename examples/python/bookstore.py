"""The application's part of the consumers in this directory. Replace it with your own."""
import sys
from collections.abc import Callable

from idem_inbox import Message, Position, Result
from psycopg import Connection


def reserve(consumer: str) -> Callable[[Connection[object], Message | Position], object]:
    """Returns the handler, which writes through the transaction that it is given."""
    return lambda tx, message: tx.execute(
        """INSERT INTO reservation
           SELECT %s, (d->>'order_id')::int, d->>'title', (d->>'copies')::int
           FROM (SELECT convert_from(%s, 'UTF8')::jsonb->'data') AS message (d)""",
        (consumer, message.body))


def report(result: Result) -> None:
    """Logs a dead letter. An outage ends the process, for a supervisor to restart it."""
    if result.verdict == "dead":
        print("dead letter:", ascii(result.error or result.outcome), file=sys.stderr)
    elif result.error:
        raise result.error
