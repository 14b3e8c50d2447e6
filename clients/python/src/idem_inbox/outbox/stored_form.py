"""Turns an outgoing message's headers and properties into what the database stores, and back."""
from collections.abc import Mapping
from uuid import uuid4

from ..messages import headers as _headers
from ..messages.errors import UsageError
from ..messages.names import MOST_BYTES, valid_id
from ..messages.properties import Properties, from_note, read_member, to_note
from ..messages.types import Outgoing

# Members of the note with the properties. The second marks a message as an effect.
KEY, EFFECT, ID_NAME = "ordering_key", "idempotency_key", "id_name"
# The header in which the packaged publishers pass the key on, for the receiver's find_key.
ORDERING_HEADER = "idem-ordering-key"


def to_outgoing(new_id: str, destination: str, body: bytes | memoryview | None,
                headers: str | None) -> Outgoing:
    fields, content = _headers.decode(headers), None if body is None else bytes(body)
    note = _headers.pop_notes(fields).get(_headers.SEND) if isinstance(fields, dict) else None
    if not isinstance(note, dict):
        return Outgoing(new_id, destination, content, fields)
    mark = note.get(EFFECT)
    idempotency_key = valid_id(mark) or new_id if isinstance(mark, str) else None
    return Outgoing(new_id, destination, content, fields, properties=from_note(note),
                    idempotency_key=idempotency_key)


def is_effect(outgoing: Outgoing) -> bool:
    """Whether it was stored for an effect. Otherwise its idempotency key only stands for its id."""
    return EFFECT in vars(outgoing)


def headers_to_publish(outgoing: Outgoing) -> Mapping[str, object]:
    key = outgoing.properties.ordering_key
    return outgoing.headers if key is None else {**outgoing.headers, ORDERING_HEADER: key}


def to_checked_note(destination: str, properties: Properties | None) -> dict[str, object]:
    if properties is None:
        return {}
    if not isinstance(properties, Properties):
        raise UsageError(f"properties must be a Properties, not {type(properties).__name__}")
    # Forwarding an incoming message's properties must not send it back to where it came from.
    if any(each not in (None, destination) for each in (properties.routing_key, properties.topic)):
        raise UsageError("the destination is the routing key or topic, so the properties must not"
                         " name another")
    if properties.partition is not None or properties.offset is not None:
        raise UsageError("an outgoing message cannot set its partition or offset; give it a key")
    if isinstance(properties.timestamp, int):  # seconds would be read as milliseconds
        raise UsageError("the property timestamp must be a datetime")
    note = to_note(properties)
    is_marked = note.pop("is_effect", False)
    for name, absence in (KEY, "no order"), (ID_NAME, "a random id"):
        if name in note:
            note[name] = valid_id(note[name])
            if note[name] is None:
                raise UsageError(f"the property {name} must be text of 1 to {MOST_BYTES} bytes"
                                 f" without NUL, a UUID or an int; pass None for {absence}")
    for name, value in note.items():
        if name != ID_NAME and read_member(name, value) is None:
            raise UsageError(f"the property {name} cannot be of type {type(value).__name__}")
    if is_marked:
        note[EFFECT] = str(uuid4())
    return note
