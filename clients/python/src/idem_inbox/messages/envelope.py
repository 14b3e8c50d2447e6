"""Turns a message into what the database stores, and back."""
import json
import re
from dataclasses import dataclass
from typing import Self

from . import headers as _headers
from .types import Message, bytes_of, key_of

ESCAPE = re.compile(rb"\\(\\|[0-3][0-7][0-7])")


def _unescape(found: re.Match[bytes]) -> bytes:
    return b"\\" if found[1] == b"\\" else bytes([int(found[1], 8)])


def to_message(message_id: str, body: bytes | memoryview | None, headers: str | None,
               payload: str | None) -> Message:
    """The headers and the payload are JSON text."""
    fields = _headers.decode(headers)
    if not isinstance(fields, dict):
        fields = json.loads(headers or "{}")
    fields = _headers.StoredHeaders(fields)
    fields.ignores_case = bool(fields.pop(_headers.IGNORE_CASE, False))
    if body is None:
        if payload is None:
            return Message(message_id)
        # The packages store a body as a JSON string, made by encode(body, 'escape').
        body = (ESCAPE.sub(_unescape, json.loads(payload).encode()) if payload.startswith('"')
                else payload.encode())
    message = Message(message_id, bytes(body), headers=fields)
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
    body: bytes
    headers: str | None
    try_number: int = 1
    is_letter: bool = False  # taken from the database, and not delivered by the broker
    is_last: bool = False

    @classmethod
    def of(cls, message: Message) -> Self:
        body = message.body
        mark = (_headers.NO_BODY if body is None
                else _headers.TEXT_BODY if isinstance(body, str) else None)
        return cls(message, bytes_of(body) or b"",
                   _headers.encode_incoming(getattr(message, "headers", None), mark))

    def open(self) -> Message:
        message = to_message(key_of(self.message), self.body, self.headers, None)
        message.try_number = self.try_number
        return message
