"""Keeps a partition that is read again from repeating work that the inbox has forgotten."""
import math
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

from confluent_kafka import KafkaError, KafkaException

from ..messages.log import log

REMEDY = ("Stop the group, and set the offset at which it should continue, as with"
          " kafka-consumer-groups.sh --reset-offsets")


class RewindGuard:
    """One assignment of one partition. Only the polling thread uses it.

    Records are processed in about the order of their offsets. If the inbox cannot have forgotten
    the first of a rewind, it knows the later ones too, so only still older ones are looked up.

    An old record leaves the committed offset where it was before the rewind. So a restarted
    consumer ends in the same way, for as long as that offset is invalid.
    """

    def __init__(self, may_have_forgotten: Callable[[Any, bool], Future[bool]],
                 refuse_old_records: bool) -> None:
        self._may_have_forgotten, self._refuse_old_records = may_have_forgotten, refuse_old_records
        self._position = -1  # the offset that should come next; negative if the group has none
        self._rewound_from = -1
        self._oldest_cleared = math.inf
        self._lookup: Future[bool] | None = None

    def continue_at(self, offset: int) -> None:
        """From this offset on, records are new to the group."""
        self._position, self._rewound_from = offset, -1

    def admits(self, record: Any) -> bool:
        """Ask again while it returns False. Raises KafkaException if consuming has to end."""
        offset = record.offset()
        if offset < self._position:
            log.warning("%s [%d] has gone back from offset %d to %d", record.topic(),
                        record.partition(), self._position, offset)
            self._rewound_from = max(self._rewound_from, self._position)
            self._position, self._oldest_cleared = offset, math.inf
        if self._position < 0 or (
                offset < self._rewound_from and record.timestamp()[1] < self._oldest_cleared):
            self._lookup = self._lookup or self._may_have_forgotten(record, self._position < 0)
            if not self._lookup.done():
                return False
            if self._lookup.result():
                self._object_to(record)
            self._lookup, self._oldest_cleared = None, record.timestamp()[1]
        self._position = offset + 1
        return True

    def _object_to(self, record: Any) -> None:
        problem = (f"offset {record.offset()} of {record.topic()} [{record.partition()}] is older"
                   " than the inbox's retention")
        if self._position >= 0:
            problem += (f" and could take effect twice, because the group had reached offset"
                        f" {self._rewound_from}. {REMEDY}")
        else:
            problem += (", and the group has no offset there. If its offsets have expired, records"
                        " can take effect twice")
            if not self._refuse_old_records:
                log.warning("%s", problem)
                return
            problem += (f". {REMEDY}. If the consumer has never processed these records, let its"
                        " role see that it is new with GRANT SELECT (name, created_at) ON"
                        " idem_consumer, or turn the option refuse_old_records off")
        raise KafkaException(KafkaError(KafkaError._AUTO_OFFSET_RESET, problem))
