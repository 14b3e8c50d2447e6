"""Checks message ids, and gives keys the form in which every package stores them."""
from hashlib import sha256
from uuid import UUID

from .errors import InvalidMessage, UsageError
from .types import Message, bytes_of, key_of

MOST_BYTES = 1024


def valid_id(value: object) -> str | None:
    """Returns it as text, or None if the inbox would refuse it as an id."""
    if type(value) is str and value.isascii():  # the usual case, which every delivery pays for
        return value if 0 < len(value) <= MOST_BYTES and "\0" not in value else None
    if not isinstance(value, str | bytes | UUID | int):
        return valid_id(bytes(value)) if isinstance(value, bytearray | memoryview) else None
    try:
        text = key_of(Message(value))
        return text if 0 < len(text.encode()) <= MOST_BYTES else None
    except (InvalidMessage, UnicodeError):
        return None


def stored_key(key: object) -> str | None:
    """Returns None for a message that is unordered, and a digest if the key is no valid id."""
    if key is None:
        return None
    if text := valid_id(key):
        return text
    if not isinstance(key, str | bytes | bytearray | memoryview):
        raise UsageError(f"a key must be str, bytes, a UUID or an int, not {type(key).__name__}")
    data = bytes_of(key)
    return f"sha256:{sha256(data).hexdigest()}" if data else None
