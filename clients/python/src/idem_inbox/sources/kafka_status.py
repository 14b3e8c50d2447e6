"""Tells the runner whether a group's member is consuming, and which topics it cannot read."""
import time
from collections.abc import Collection
from typing import Any

from confluent_kafka import KafkaException

from ..messages.log import log
from ..runner.interface import AnyRunner

CHECK_SECONDS = 10
METADATA_SECONDS = 1

Partition = tuple[str, int]


class MemberStatus:
    """The client reports some errors only once, and never a recovery. So each ends in its own way:

    - that of a topic, when the topic's metadata has no error;
    - that of a partition, when the partition is read again or given up;
    - any other, at the next commit or assignment, or when a member has not seen it for a while.
    """

    def __init__(self, runner: AnyRunner[Any, Any], topics: list[str],
                 assigned: Collection[Partition]) -> None:
        self._runner, self._topics, self._assigned = runner, topics, assigned
        self.name = ", ".join(topics)
        self.is_member = False
        self.failed_partitions: dict[Partition, Any] = {}
        self._failed_topics: dict[str, Any] = {}
        self._checks_due = {topic: 0.0 for topic in topics if not topic.startswith("^")}
        self._error_ends = 0.0
        self._shown: tuple[bool, str] | None = None

    def note_error(self, error: Any, topic: str = "", partition: int = -1) -> None:
        if (topic, partition) in self._assigned:
            self.failed_partitions[topic, partition] = error
        elif topic in self._checks_due:
            self._failed_topics[topic] = error
        else:
            self._error_ends, self._shown = time.monotonic() + CHECK_SECONDS, None
            AnyRunner.report_source_error(self._runner, KafkaException(error), self.name)

    def note_success(self) -> None:
        self.is_member, self._error_ends = True, 0.0

    def check_a_topic(self, client: Any) -> None:
        """Asks about one at most, because polling has to go on."""
        now = time.monotonic()
        topic = min(self._checks_due, key=self._checks_due.__getitem__, default=None)
        if topic is None or now < self._checks_due[topic]:
            return
        self._checks_due[topic] = now + CHECK_SECONDS
        if topic not in self._failed_topics and any(topic == name for name, _ in self._assigned):
            return
        try:
            found = client.list_topics(topic, timeout=METADATA_SECONDS).topics.get(topic)
        except KafkaException:  # the publisher reports a cluster that is away
            self._checks_due = dict.fromkeys(self._checks_due, now + CHECK_SECONDS)
            return
        if found is not None and found.error is not None:
            self._failed_topics.setdefault(topic, found.error)
        else:
            self._failed_topics.pop(topic, None)

    def show(self) -> None:
        if time.monotonic() < self._error_ends:
            return
        errors = {topic: error for (topic, _), error in self.failed_partitions.items()}
        errors |= self._failed_topics
        detail = "; ".join(f"cannot read topic {topic} ({error.str()})"
                           for topic, error in errors.items())
        can_read = not errors or self._can_read_despite(errors)
        if self._shown == (can_read, detail) or (can_read and not self.is_member):
            return  # joining or rebalancing changes nothing
        self._shown = (can_read, detail)
        if not can_read:
            AnyRunner.report_source_error(self._runner, KafkaException(detail), self.name)
            return
        if detail:
            log.warning("consumer %a: %s", self._runner.consumer, detail)
        AnyRunner.report_source_ready(self._runner, self.name, detail=detail)

    def _can_read_despite(self, errors: Collection[str]) -> bool:
        # The readable topics may be assigned to other members.
        others = self._checks_due if self._assigned else self._topics
        return any(topic not in errors for topic in others) or any(
            (topic, number) not in self.failed_partitions and topic not in self._failed_topics
            for topic, number in self._assigned)
