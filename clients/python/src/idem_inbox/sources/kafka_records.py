"""Converts Kafka's records to messages and back. Ids and keys are the same as in .NET."""
import json
from base64 import b64encode
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any

from ..messages.errors import InvalidMessage
from ..messages.properties import Properties
from ..messages.types import Message, Outgoing
from ..outbox.stored_form import headers_to_publish
from .kafka_internals import read_headers
from .kafka_settings import TOPIC_NAME

EPOCH = datetime.fromtimestamp(0, UTC)
MILLISECOND = timedelta(milliseconds=1)

HeaderValue = str | bytes | None


def to_message(record: Any, redelivered: bool) -> Message:
    values: dict[str, list[HeaderValue]] = {}
    pairs = read_headers(record)
    for name, value in pairs or []:
        values.setdefault(name, []).append(_decode(value))
    headers = {name: each[-1] for name, each in values.items()}
    texts = {name: value for name, value in headers.items() if isinstance(value, str)}
    topic, key = record.topic(), record.key()
    _, milliseconds = record.timestamp()
    properties = Properties(
        topic=topic, partition=record.partition(), offset=record.offset(), key=key,
        timestamp=_to_time(milliseconds), type=texts.get("type", texts.get("ce_type")),
        content_type=texts.get("content-type"), correlation_id=texts.get("correlation_id"),
        reply_to=texts.get("reply_to"),
        repeated_headers={name: each for name, each in values.items() if len(each) > 1} or None)

    message_id: str | None
    if texts.get("ce_source") and texts.get("ce_id"):  # as idem_cloudevent_id() writes it
        message_id = json.dumps([texts["ce_source"], texts["ce_id"]], ensure_ascii=False)
    elif "message_id" in headers or pairs is None:
        # If it is unusable, the runner parks the record. Its offset would not reveal a second copy.
        message_id = texts.get("message_id")
    else:
        message_id = f"{topic}/{record.partition()}/{record.offset()}/{milliseconds}"
    return Message(message_id, record.value(), headers=headers, properties=properties,
                   key=f"{topic}/".encode() + key if key else None, redelivered=redelivered)


def to_record(outgoing: Outgoing) -> dict[str, Any]:
    """Returns the arguments of the producer's produce()."""
    if not TOPIC_NAME.fullmatch(outgoing.destination):
        raise InvalidMessage("the destination is not a valid name for a topic")
    properties = outgoing.properties
    values: dict[str, Sequence[object]] = {}
    for name, value in headers_to_publish(outgoing).items():
        values[name] = [value]
    values.update(properties.repeated_headers or ())
    for name, own in (("type", properties.type), ("content-type", properties.content_type),
                      ("correlation_id", properties.correlation_id),
                      ("reply_to", properties.reply_to), ("message_id", outgoing.id)):
        if own is not None:
            values[name] = [own]
    moment = properties.timestamp
    key = properties.ordering_key if properties.key is None else properties.key
    return {
        "topic": outgoing.destination, "value": outgoing.body, "key": key,
        "headers": [(name, _encode(value)) for name, each in values.items() for value in each],
        "timestamp": max(0, (moment - EPOCH) // MILLISECOND) if moment else 0,  # 0 is now
    }


def _decode(value: bytes | None) -> HeaderValue:
    if value is not None and b"\0" not in value:
        with suppress(UnicodeDecodeError):
            return value.decode()
    return value


def _encode(value: object) -> bytes | None:
    if value is None or isinstance(value, bytes):
        return value
    if isinstance(value, str):
        return value.encode()
    return json.dumps(value, separators=(",", ":"),
                      default=lambda nested: b64encode(nested).decode()).encode()


def _to_time(milliseconds: int) -> datetime | None:
    try:
        return EPOCH + milliseconds * MILLISECOND if milliseconds >= 0 else None
    except OverflowError:  # as from a producer that counts nanoseconds
        return None
