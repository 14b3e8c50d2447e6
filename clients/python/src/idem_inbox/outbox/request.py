"""Stores an outgoing message in a transaction that the application owns."""
from collections.abc import Awaitable, Callable, Hashable, Mapping

from ..database.consumer import check_name
from ..database.installation import INBOXES, choose_inbox
from ..database.interface import Rows
from ..database.statements import prefix
from ..messages.errors import UsageError
from ..messages.headers import encode_outgoing
from ..messages.properties import Properties
from ..messages.types import Body, bytes_of
from . import stored_form

Query = Callable[..., Awaitable[Rows]]

NO_TRANSACTION = "send() needs an open transaction, so that the message commits with your changes"
MOST_KNOWN = 1000

# The prefix of each inbox that has been found, by its database and the option schema.
_known: dict[tuple[Hashable, str | None], str] = {}


async def send(query: Query, database: Hashable, sender: str, destination: str, body: Body,
               headers: Mapping[str, object] | None, properties: Properties | None,
               schema: str | None) -> str:
    """database tells databases and roles apart. After its first call, this is one statement."""
    check_name(sender)
    note = stored_form.to_checked_note(destination, properties)
    if stored_form.ID_NAME in note:
        raise UsageError("the property id_name needs an incoming message, so use it in a handler")
    message = (sender, destination, bytes_of(body), encode_outgoing(headers, note))
    if (inbox := _known.get((database, schema))) is None:
        inbox = prefix(choose_inbox(await query(INBOXES, []), schema).schema)
        if len(_known) < MOST_KNOWN:
            _known[database, schema] = inbox
    try:
        [[new_id]] = await query(
            f"SELECT {inbox}idem_enqueue(%s::text, %s::text, %s::bytea, %s::text::jsonb)::text",
            *message)
    except Exception:
        _known.pop((database, schema), None)  # it may have been dropped
        raise
    return str(new_id)
