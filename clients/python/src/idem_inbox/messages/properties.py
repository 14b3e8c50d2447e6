"""A message's properties, and the note in its stored headers that holds them."""
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any
from uuid import UUID

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
MILLISECOND = timedelta(milliseconds=1)
TEXTS = {"routing_key", "exchange", "type", "content_type", "correlation_id", "reply_to", "topic",
         "ordering_key"}


@dataclass(frozen=True, kw_only=True)
class Properties:
    """What a broker says about a message besides its headers. A member is None when it is absent.

    Handlers and publishers get the timestamp in UTC, to the millisecond, and the key as bytes.
    repeated_headers has all values of each header that occurs more than once.

    These are only for outgoing messages:
    ordering_key: a sender's messages with the same one leave in order. Publishers get it as text.
    is_effect: the message waits for a process that has this effect, and never goes to a broker.
    id_name: tells it from what else the handler sends to that destination. Its id, and an effect's
        idempotency key, are then the same whenever the incoming message is processed. The name is
        not stored, so publishers do not get it.
    """

    routing_key: str | None = None
    exchange: str | None = None
    type: str | None = None
    content_type: str | None = None
    correlation_id: str | None = None
    reply_to: str | None = None
    timestamp: datetime | None = None
    topic: str | None = None
    partition: int | None = None
    offset: int | None = None
    key: bytes | str | None = None
    repeated_headers: Mapping[str, Sequence[Any]] | None = None
    ordering_key: str | UUID | int | None = None
    is_effect: bool | None = None
    id_name: str | UUID | int | None = None


NO_PROPERTIES = Properties()


def to_note(properties: Properties) -> dict[str, object]:
    note = {name: value for name, value in vars(properties).items() if value is not None}
    if isinstance(moment := properties.timestamp, datetime):
        aware = moment if moment.tzinfo else moment.astimezone()
        note["timestamp"] = (aware - EPOCH) // MILLISECOND
    if isinstance(properties.key, str):
        note["key"] = properties.key.encode(errors="surrogatepass")
    if not properties.repeated_headers:
        note.pop("repeated_headers", None)
    return note


def from_note(note: object) -> Properties:
    """Ignores what is malformed, since an operator or another program may have written it."""
    if not isinstance(note, dict):
        return NO_PROPERTIES
    return Properties(**{name: value for name, stored in note.items()
                         if (value := read_member(name, stored)) is not None})


def read_member(name: str, stored: object) -> Any:
    """Returns None unless the value suits a member of that name."""
    if name in TEXTS:
        if isinstance(stored, bytes):  # as text with a NUL is stored
            return stored.decode(errors="replace")
        return stored if isinstance(stored, str) else None
    if name in ("partition", "offset") and type(stored) is int:
        return stored
    if name == "timestamp" and type(stored) is int:
        try:
            return EPOCH + stored * MILLISECOND
        except OverflowError:
            return None
    if name == "key" and isinstance(stored, bytes | str):  # text, if SQL has stored it
        return stored.encode() if isinstance(stored, str) else stored
    if name == "repeated_headers" and isinstance(stored, Mapping):
        return stored if all(isinstance(each, list | tuple) for each in stored.values()) else None
    return None
