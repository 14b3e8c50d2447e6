"""Turns a message into what the database stores, and back."""
import json
import math
from copy import copy
from dataclasses import dataclass, replace
from typing import Self

from . import headers as _headers
from .names import stored_key, valid_id
from .properties import from_note, to_note
from .types import Id, Message, bytes_of, key_of


def to_message(message_id: str | None, body: bytes | memoryview | None,
               headers: str | None) -> Message:
    """The headers are JSON text."""
    if body is None:
        return Message(message_id)
    if headers is None:
        return Message(message_id, bytes(body), headers=_headers.StoredHeaders())
    fields = _headers.decode(headers)
    if not isinstance(fields, dict):
        fields = json.loads(headers)
    notes = _headers.pop_notes(fields)
    fields = _headers.StoredHeaders(fields)
    fields.ignores_case = bool(fields.pop(_headers.IGNORE_CASE, False))
    properties, key = notes.get(_headers.PROPERTIES), notes.get(_headers.KEY)
    message = Message(message_id, bytes(body), headers=fields,
                      properties=from_note(properties) if properties else None,
                      key=key if key and isinstance(key, str) else None)
    if fields.pop(_headers.NO_BODY, False) and not body:
        message.body = None
    if fields.pop(_headers.TEXT_BODY, False):
        try:
            message.body = bytes(body).decode(errors="surrogatepass")
        except UnicodeError:  # the body was replaced since
            pass
    return message


@dataclass(slots=True)
class Envelope:
    """A message in its stored form, from which each try gets an equal copy."""

    message: Message  # for its id and its fingerprint
    body: bytes | None  # an Inbox stores a message without one so that it is never retried
    headers: str | None
    try_number: int = 1
    is_letter: bool = False  # taken from the database, and not delivered by the broker
    is_last: bool = False
    key: str | None = None
    problem: Exception | None = None  # why it is to be parked without a try
    is_id_unknown: bool = False  # find_id has failed, so the message's own id must not be used
    waits_until: float = math.inf  # for a database that is away; finite only without polling

    @classmethod
    def of(cls, message: Message) -> Self:
        body = message.body
        mark = (_headers.NO_BODY if body is None
                else _headers.TEXT_BODY if isinstance(body, str) else None)
        notes: dict[str, object] = {}
        given = getattr(message, "__dict__", {})  # what its constructor has kept
        if (properties := given.get("_idem_properties")) and (note := to_note(properties)):
            notes[_headers.PROPERTIES] = note
        if key := stored_key(given.get("_idem_key")):
            notes[_headers.KEY] = key
        headers = _headers.encode_incoming(getattr(message, "headers", None), mark, notes)
        return cls(message, bytes_of(body) or b"", headers, key=key)

    def has_id(self) -> bool:
        return not self.is_id_unknown and valid_id(self.message.id) is not None

    def with_id(self, message_id: Id) -> Self:
        message = copy(self.message)
        message.id = message_id
        return replace(self, message=message)

    def with_key(self, key: str | None) -> Self:
        return replace(self, key=key, headers=_headers.with_note(self.headers, _headers.KEY, key))

    def view(self) -> Message:
        """Returns the message as a handler would see it, even if it has no id."""
        return to_message(valid_id(self.message.id), self.body, self.headers)

    def open(self) -> Message:
        message = to_message(key_of(self.message), self.body, self.headers)
        message.try_number = self.try_number
        return message
