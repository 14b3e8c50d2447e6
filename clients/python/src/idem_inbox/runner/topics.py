"""Tells a runner's own stored messages from those of another handler under the same consumer."""
import re

from ..messages.errors import InvalidMessage
from ..messages.types import Message


class Topics:
    def __init__(self) -> None:
        self._patterns: list[re.Pattern[str]] = []

    def add(self, topic: str) -> None:
        try:
            self._patterns.append(re.compile(
                topic if topic.startswith("^") else f"{re.escape(topic)}$"))
        except re.error as error:
            raise ValueError(f"the pattern {topic!a} is invalid: {error}") from None

    def refusal_of(self, stored: Message) -> InvalidMessage | None:
        topic = stored.properties.topic if self._patterns else None
        if not isinstance(topic, str) or any(each.match(topic) for each in self._patterns):
            return None
        return InvalidMessage(
            f"the message came from the topic {topic!a}, which this runner does not read; give each"
            " handler its own consumer. If the topic was renamed, subscribe to its old name too."
            " Then replay the message.")
