"""Applies the options find_id and find_key to a message."""
import inspect
from collections.abc import Callable
from typing import Any

from ..messages.delivered import DeliveredAs
from ..messages.envelope import Envelope
from ..messages.errors import InvalidMessage, UsageError
from ..messages.names import MOST_BYTES, stored_key, valid_id
from ..messages.types import Id, Message

Finder = Callable[[DeliveredAs[Any]], Id]


def _failure(option: str, cause: Exception) -> InvalidMessage:
    error = InvalidMessage(f"{option} failed")
    error.__cause__ = cause
    return error


class Finders:
    def __init__(self, find_id: Callable[..., Id] | None,
                 find_key: Callable[..., Id] | None) -> None:
        for each in (find_id, find_key):
            if each is not None and (not callable(each) or inspect.iscoroutinefunction(each)):
                raise UsageError("find_id and find_key must be functions without async")
        self._find_id = find_id
        self.find_key = find_key

    def envelope_of(self, message: Message) -> Envelope:
        """If a function fails, the envelope has a problem, for which it is to be parked."""
        if not isinstance(message, Message):
            raise UsageError(f"pass a Message, not {type(message).__name__}")
        envelope = Envelope.of(message)
        if self._find_id:
            try:
                envelope = envelope.with_id(self._id_of(self._find_id, envelope))
            except Exception as error:
                envelope.problem, envelope.is_id_unknown = _failure("find_id", error), True
        if self.find_key and envelope.has_id():
            try:
                envelope = envelope.with_key(stored_key(self.find_key(envelope.view())))
            except Exception as error:
                envelope = envelope.with_key(None)
                envelope.problem = _failure("find_key", error)
        return envelope

    @staticmethod
    def _id_of(find_id: Callable[..., Id], envelope: Envelope) -> Id:
        found = find_id(envelope.view())
        if found is None or (isinstance(found, str | bytes) and not found):
            return envelope.message.id
        if text := valid_id(found):
            return text
        raise ValueError(f"an id is a UUID, an int, or text of up to {MOST_BYTES} bytes without"
                         f" NUL, and this {type(found).__name__} is not")
