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
# Marks a message without a body, which is stored with an empty one.
NO_BODY = "$idem_no_body"
# Marks headers that came in a case-insensitive container, as those of web frameworks do.
IGNORE_CASE = "$idem_ignore_case"
# Notes hold what belongs to a message but is no header. Nobody sees them as headers, or sets them.
PROPERTIES, KEY, NO_ID, SEND = NOTES = "$idem_properties", "$idem_key", "$idem_no_id", "$idem_send"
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


_DECODER = json.JSONDecoder(object_hook=_unwrap)  # json.loads() would build one for each call


def _name(key: object) -> str:
    if type(key) is str and key.isprintable():
        return key
    text = key.decode(errors="backslashreplace") if isinstance(key, bytes) else str(key)
    return NOT_IN_JSONB.sub(lambda found: ascii(found[0])[1:-1], text)


def _storable(value: object, depth: int = 0) -> object:
    if depth > 50:
        return "..."
    if isinstance(value, str):
        return _wrap(value.encode(errors="surrogatepass")) if NOT_IN_JSONB.search(value) else value
    if isinstance(value, Mapping):
        return {_name(key): _storable(each, depth + 1) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return [_storable(each, depth + 1) for each in value]
    if isinstance(value, bytes | bytearray | memoryview):
        return _wrap(value)
    if isinstance(value, int | None) or (isinstance(value, float) and math.isfinite(value)):
        return value
    return _storable(str(value), depth)


class StoredHeaders(dict[str, Any]):
    """Finds a header by the names that found it before it was stored, such as b"type" or 7."""

    ignores_case = False

    def _find(self, key: object) -> str | None:
        name = _name(key)
        if super().__contains__(name):
            return name
        if self.ignores_case:
            # Django also reads an underscore as a hyphen.
            wanted = (name.lower(), name.lower().replace("_", "-"))
            return next((each for each in self if each.lower() in wanted), None)
        return None

    def __missing__(self, key: object) -> Any:
        if (name := self._find(key)) is None:
            raise KeyError(key)
        return self[name]

    def __contains__(self, key: object) -> bool:
        return self._find(key) is not None

    def get(self, key: object, default: Any = None, /) -> Any:
        return default if (name := self._find(key)) is None else self[name]


def _ignores_case(headers: Any, fields: dict[Any, Any]) -> bool:
    for name in fields:
        if isinstance(name, str) and name.swapcase() not in fields:
            return hasattr(headers, "keys") and name.swapcase() in headers
    return False


def encode_incoming(headers: Any, body_mark: str | None,
                    notes: Mapping[str, object] | None = None) -> str | None:
    """Accepts anything, because a strange header must not keep a dead letter from being stored."""
    if headers is None and not body_mark and not notes:
        return None
    try:
        fields = dict(headers or {})
        ignores_case = _ignores_case(headers, fields)
    except (TypeError, ValueError):
        fields, ignores_case = {"headers": headers}, False
    fields = {_name(name): value for name, value in fields.items()}
    for mark in (TEXT_BODY, NO_BODY, IGNORE_CASE, *NOTES):
        fields.pop(mark, None)
    fields.update(notes or {})
    if body_mark:
        fields[body_mark] = True
    if ignores_case:
        fields[IGNORE_CASE] = True
    return json.dumps(_storable(fields)) if fields else None


def encode_outgoing(headers: Mapping[str, object] | None, note: Mapping[str, object]) -> str | None:
    """Refuses headers that would not arrive intact."""
    fields = dict(headers or {})
    pop_notes(fields)
    if note:
        fields[SEND] = _storable(note)
    return json.dumps(fields, default=_wrap) if fields else None


def pop_notes(fields: dict[str, Any]) -> dict[str, Any]:
    return {name: fields.pop(name) for name in NOTES if name in fields}


def with_note(text: str | None, name: str, value: str | None) -> str | None:
    """Sets a note in stored headers, or removes it if the value is None."""
    fields = json.loads(text or "{}")
    fields.pop(name, None)
    if value is not None:
        fields[name] = value
    return json.dumps(fields) if fields else None


def decode(text: str | None) -> Any:
    return _DECODER.decode(text) if text else {}
