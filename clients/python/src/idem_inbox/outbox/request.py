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

# An inbox that was installed later takes over once it is on the search path.
NO_OTHER_INBOX = (" WHERE coalesce(to_regprocedure('idem_version()') = to_regprocedure(%s::text),"
                  " true)")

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
    message = (destination, bytes_of(body), encode_outgoing(headers, note))
    if known := _known.get((database, schema)):
        try:
            if rows := await _enqueue(query, known, schema is None, sender, *message):
                return str(rows[0][0])
        except Exception:
            _known.pop((database, schema), None)
            raise

    inboxes = await query(INBOXES, [])
    found = choose_inbox(inboxes, schema).schema
    [[new_id]] = await _enqueue(query, prefix(found), False, sender, *message)
    # Among several inboxes, each request's search path decides.
    if (schema is not None or len(inboxes) == 1) and len(_known) < MOST_KNOWN:
        _known[database, schema] = prefix(found)
    return str(new_id)


async def _enqueue(query: Query, inbox: str, checks_path: bool, *values: object) -> Rows:
    sql = f"SELECT {inbox}idem_enqueue(%s::text, %s::text, %s::bytea, %s::text::jsonb)::text"
    if checks_path:
        return await query(sql + NO_OTHER_INBOX, *values, f"{inbox}idem_version()")
    return await query(sql, *values)
