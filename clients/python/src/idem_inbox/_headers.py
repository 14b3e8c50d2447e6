"""Stores headers as a JSON object, in the form that the Node.js and .NET packages use too."""
import json
import math
import re
from base64 import b64decode, b64encode
from collections.abc import Mapping
from typing import Any

BYTES = "$idem_bytes"
# Marks a dead letter whose body was a str, so that the retry gets a str too.
TEXT_BODY = "$idem_text"
NOT_IN_JSONB = re.compile("[\0\ud800-\udfff]")


def _wrap(value: object) -> dict[str, str]:
    if not isinstance(value, bytes | bytearray | memoryview):
        raise TypeError(f"a header must be JSON or bytes, not {type(value).__name__}")
    return {BYTES: b64encode(value).decode()}


def _unwrap(value: dict[str, Any]) -> object:
    try:
        return b64decode(value[BYTES], validate=True) if value.keys() == {BYTES} else value
    except (TypeError, ValueError):
        return value


def _name(key: object) -> str:
    text = key.decode(errors="backslashreplace") if isinstance(key, bytes) else str(key)
    return NOT_IN_JSONB.sub(lambda found: ascii(found[0])[1:-1], text)


def _storable(value: object, depth: int = 0) -> object:
    if depth > 50:
        return "..."
    if isinstance(value, Mapping):
        return {_name(key): _storable(each, depth + 1) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return [_storable(each, depth + 1) for each in value]
    if isinstance(value, bytes | bytearray | memoryview):
        return _wrap(value)
    if isinstance(value, int | None) or (isinstance(value, float) and math.isfinite(value)):
        return value
    text = value if isinstance(value, str) else str(value)
    return _wrap(text.encode(errors="surrogatepass")) if NOT_IN_JSONB.search(text) else text


def encode_incoming(headers: Any, has_text_body: bool) -> str | None:
    """Accepts anything, because a strange header must not keep a dead letter from being stored."""
    try:
        fields = dict(headers or {})
    except (TypeError, ValueError):
        fields = {"headers": headers}
    fields.pop(TEXT_BODY, None)
    if has_text_body:
        fields[TEXT_BODY] = True
    return json.dumps(_storable(fields)) if fields else None


def encode_outgoing(headers: Mapping[str, object] | None) -> str | None:
    """Refuses what would not arrive intact."""
    return json.dumps(dict(headers), default=_wrap) if headers else None


def decode(text: str | None) -> Any:
    return json.loads(text or "{}", object_hook=_unwrap)
