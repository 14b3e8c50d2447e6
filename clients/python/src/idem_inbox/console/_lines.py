"""What waits behind a letter that has a key, and so what dismissing it releases."""
from dataclasses import dataclass
from typing import LiteralString

from ._content import OF_MESSAGE
from ._database import Database, Row

MOST_LISTED = 10

OWN_PLACE = """
    SELECT key, place, held FROM idem_keyed_letters
    WHERE consumer = %(consumer)s AND message_id = %(id)s"""

STORED_KEY = f"SELECT key FROM idem_letter WHERE {OF_MESSAGE} AND superseded = 0"

OF_KEY = "consumer = %(consumer)s AND key = %(key)s"

NEIGHBORS = f"""
    SELECT count(*) FILTER (WHERE place < %(place)s) AS ahead,
           count(*) FILTER (WHERE place > %(place)s) AS behind
    FROM idem_keyed_letters WHERE {OF_KEY}"""

FIRST = f"SELECT message_id, state, due_at FROM idem_lines WHERE {OF_KEY}"

FOLLOWING = f"""
    SELECT message_id, state, due_at, since FROM idem_keyed_letters
    WHERE {OF_KEY} AND place > %(place)s ORDER BY place LIMIT {MOST_LISTED}"""

BY_CAUSE = """
    SELECT consumer, cause, sum(waiting)::bigint AS messages, count(*) AS keys FROM {view}
    WHERE waiting > 0 AND (cause IS NOT NULL OR state IN ('parked', 'retrying'))
      AND (consumer = %(consumer)s) IS NOT FALSE
    GROUP BY consumer, cause"""

VIEWS: dict[str, LiteralString] = {"letter": "idem_lines", "unsent": "idem_ordering_keys"}


@dataclass
class Line:
    """A key's open letters, as seen from one of them."""

    key: str
    is_held: bool
    ahead: int
    behind: int
    first: Row
    following: list[Row]


def line_of(database: Database, message: dict[str, str]) -> Line | None:
    """None unless the message is an open letter with a key."""
    own = database.row(OWN_PLACE, **message)
    if own is None:
        return None
    position = {"consumer": message["consumer"], "key": own.key, "place": own.place}
    neighbors = database.row(NEIGHBORS, **position)
    return Line(own.key, own.held, neighbors.ahead, neighbors.behind,
                database.row(FIRST, **position), database.rows(FOLLOWING, **position))


def stored_key(database: Database, message: dict[str, str]) -> str | None:
    """Also that of a settled letter. It needs an operator's grants."""
    letter = database.row(STORED_KEY, **message)
    return letter.key if letter else None


def waiting_by_cause(database: Database, consumer: str | None) -> dict[tuple[str, str, str], Row]:
    """Indexed by consumer, entry and cause, as idem_causes is."""
    return {(row.consumer, entry, row.cause): row
            for entry, view in VIEWS.items()
            for row in database.rows(BY_CAUSE.format(view=view), consumer=consumer)}
