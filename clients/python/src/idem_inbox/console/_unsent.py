"""What skipping a message's entry "unsent" would delete."""
from ._content import OF_MESSAGE
from ._database import Database, Row

SHOWN = f"""
    SELECT id, destination, error
    FROM idem_outbox, (
        SELECT since, error AS shown FROM idem_attention
        WHERE consumer = %(consumer)s AND message_id = %(id)s AND entry = 'unsent') entry
    WHERE {OF_MESSAGE} AND stored_at >= since AND idem_error_text(error) = shown
    ORDER BY stored_at LIMIT 1"""


def shown_failure(database: Database, message: dict[str, str]) -> Row:
    """The outgoing message whose error idem_attention shows, or None."""
    return database.row(SHOWN, **message)


def is_stored(database: Database, outgoing_id: str) -> bool:
    return database.row("SELECT id FROM idem_outbox WHERE id = %(id)s", id=outgoing_id) is not None
