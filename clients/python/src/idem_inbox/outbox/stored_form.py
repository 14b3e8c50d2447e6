"""Turns an outgoing message's headers and properties into what the database stores, and back."""
from collections.abc import Mapping
from dataclasses import replace

from ..messages import headers as _headers
from ..messages.errors import UsageError
from ..messages.names import valid_id
from ..messages.properties import Properties, from_note, read_member, to_note
from ..messages.types import Outgoing

ORDERING_HEADER = "idem-ordering-key"


def encode(destination: str, headers: Mapping[str, object] | None, properties: Properties | None,
           idempotency_key: str | None = None) -> str | None:
    note = {} if properties is None else _checked_note(destination, properties)
    if idempotency_key:
        note["idempotency_key"] = idempotency_key
    return _headers.encode_outgoing(headers, note)


def to_outgoing(new_id: str, destination: str, body: bytes | memoryview | None,
                headers: str | None) -> Outgoing:
    fields, content = _headers.decode(headers), None if body is None else bytes(body)
    note = _headers.pop_notes(fields).get(_headers.SEND) if isinstance(fields, dict) else None
    if not isinstance(note, dict):
        return Outgoing(new_id, destination, content, fields)
    return Outgoing(new_id, destination, content, fields, properties=from_note(note),
                    idempotency_key=valid_id(note.get("idempotency_key")))


def to_ordered(new_id: str, destination: str, body: bytes | memoryview | None,
               headers: str | None, ordering_key: str | None) -> Outgoing:
    """Passes the key on, for the receiver's find_key and for Kafka's choice of a partition."""
    outgoing = to_outgoing(new_id, destination, body, headers)
    if ordering_key is None:
        return outgoing
    properties = outgoing.properties
    if properties.key is None:
        properties = replace(properties, key=ordering_key.encode())
    return Outgoing(new_id, destination, outgoing.body,
                    {**outgoing.headers, ORDERING_HEADER: ordering_key}, properties=properties)


def _checked_note(destination: str, properties: Properties) -> dict[str, object]:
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
    for name, value in note.items():
        if read_member(name, value) is None:
            raise UsageError(f"the property {name} cannot be of type {type(value).__name__}")
    return note
