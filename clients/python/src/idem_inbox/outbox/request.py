"""Stores an outgoing message in a transaction that the application owns."""
from collections.abc import Awaitable, Callable, Mapping
from uuid import uuid4

from ..database.consumer import INBOXES, Consumer, choose_schema
from ..database.interface import Rows
from ..messages.properties import Properties
from ..messages.types import Body, bytes_of
from . import stored_form

NO_TRANSACTION = "send() needs an open transaction, so that the message commits with your changes"


async def send(query: Callable[..., Awaitable[Rows]], sender: str, destination: str, body: Body,
               headers: Mapping[str, object] | None, properties: Properties | None,
               schema: str | None) -> str:
    """Every outgoing message belongs to a claim, so this makes one with a fresh id."""
    content = bytes_of(body)
    stored_headers = stored_form.encode(destination, headers, properties)
    if schema is None:
        schema = choose_schema(await query(INBOXES), None)
    sql, claim = Consumer(sender, schema, "none").sql, (str(uuid4()), sender)
    await query(f"SELECT {sql.claim_delivery}", *claim, None)
    [[new_id]] = await query(sql.send, destination, content, stored_headers, *claim)
    await query(sql.complete_claim, *claim)
    return str(new_id)
