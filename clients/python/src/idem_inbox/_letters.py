"""Turns a stored dead letter back into the message that failed."""
import json
import re

from . import _headers
from ._messages import Message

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
    if fields.pop(_headers.TEXT_BODY, False):
        try:
            message.body = bytes(body).decode(errors="surrogatepass")
        except UnicodeError:  # the body was replaced since
            pass
    return message
