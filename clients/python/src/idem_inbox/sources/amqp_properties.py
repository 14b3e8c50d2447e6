"""Converts between AMQP's properties and a message's."""
from datetime import UTC, datetime, timedelta
from typing import Any

from ..messages.properties import Properties
from ..messages.types import Outgoing
from ..outbox.stored_form import headers_to_publish
from .amqp_headers import HeaderWritingProperties

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
# AMQP counts seconds, but many senders write milliseconds. This is the year 5138, or else 1973.
FIRST_IN_MILLISECONDS = 10**11
PERSISTENT = 2


def _text(value: str | bytes | None) -> str | None:
    """pika leaves invalid UTF-8 as bytes. Replacing them could make two different ids equal."""
    return value if isinstance(value, str) else None


def _time(count: int | None) -> datetime | None:
    if not count:
        return None
    milliseconds = count if count >= FIRST_IN_MILLISECONDS else 1000 * count
    try:
        return EPOCH + timedelta(milliseconds=milliseconds)
    except OverflowError:
        return None


def incoming_properties(method: Any, amqp: Any) -> Properties:
    return Properties(
        routing_key=_text(method.routing_key), exchange=_text(method.exchange),
        type=_text(amqp.type), content_type=_text(amqp.content_type),
        correlation_id=_text(amqp.correlation_id), reply_to=_text(amqp.reply_to),
        timestamp=_time(amqp.timestamp))


def outgoing_properties(outgoing: Outgoing) -> HeaderWritingProperties:
    given = outgoing.properties
    seconds = (given.timestamp - EPOCH) // timedelta(seconds=1) if given.timestamp else None
    return HeaderWritingProperties(
        message_id=outgoing.id, delivery_mode=PERSISTENT, headers=headers_to_publish(outgoing),
        type=given.type, content_type=given.content_type, correlation_id=given.correlation_id,
        reply_to=given.reply_to, timestamp=seconds)
