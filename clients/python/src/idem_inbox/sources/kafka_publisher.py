"""Publishes to Kafka with delivery reports, and reports whether the cluster can be reached."""
import asyncio
import time
from collections.abc import Mapping
from typing import Any, Self

from confluent_kafka import KafkaError, KafkaException

from ..messages.errors import InvalidMessage
from ..messages.types import Outgoing
from ..runner.interface import AnyRunner
from ..runner.relay import AnyRelay
from .hosting import Calls, finish, in_thread
from .kafka_producer import LastingProducer
from .kafka_records import to_record
from .kafka_settings import producer_settings

SOURCE = "Kafka"
POLL_SECONDS = 0.2
PROBE_SECONDS = 5
# No retry of the same message can succeed.
REFUSALS = (KafkaError.MSG_SIZE_TOO_LARGE, KafkaError.INVALID_RECORD,
            KafkaError.INVALID_TIMESTAMP, KafkaError.TOPIC_EXCEPTION)
INVALID_DIFFERENT_RECORD = -138  # older clients have no name for it
# These can be due to the rest of the batch, or to idempotence.
SHARED_ERRORS = (*REFUSALS, INVALID_DIFFERENT_RECORD, KafkaError.INVALID_MSG,
                 KafkaError.RECORD_LIST_TOO_LARGE, KafkaError.UNSUPPORTED_FOR_MESSAGE_FORMAT,
                 KafkaError._FATAL, KafkaError._PURGE_QUEUE)


class Publisher:
    """Entering it makes it the target's default publisher."""

    # So many that those for a partition without a leader leave room for the others.
    concurrency = 1000
    has_partitions = True
    dropped = 0

    def __init__(self, settings: Mapping[str, Any],
                 target: AnyRunner[Any, Any] | AnyRelay[Any]) -> None:
        self._settings = {**producer_settings(settings, target.publish_timeout),
                          "error_cb": self.note_error}
        self._error_callback = settings.get("error_cb")
        self._target = target
        self._methods: Any = AnyRunner if isinstance(target, AnyRunner) else AnyRelay
        self._single: LastingProducer | None = None
        self._last_error: Any = None
        self._is_in_doubt = True
        self._is_away = self._is_closing = False

    async def __aenter__(self) -> Self:
        self._batching = LastingProducer(self._settings, prefer_idempotence=True)
        try:
            await self._batching.start()
        except BaseException:
            await self._batching.close(0)
            raise
        Calls(self._target).publish_with(self)
        self._methods.report_source_waiting(self._target, SOURCE)
        self._watching = in_thread(self._watch_cluster)
        return self

    async def __aexit__(self, *_: object) -> None:
        self._is_closing = True
        await finish(asyncio.wait([self._watching], timeout=PROBE_SECONDS + 1))
        for producer in filter(None, (self._batching, self._single)):
            await finish(producer.close(PROBE_SECONDS))

    def note_error(self, error: Any) -> None:
        """The error callback of both clients."""
        if error.code() != KafkaError._ALL_BROKERS_DOWN:  # which does not say why
            self._last_error = error
        self._is_in_doubt = True
        if self._error_callback:
            self._error_callback(error)

    def is_connected(self) -> bool:
        return not self._is_away

    async def publish(self, outgoing: Outgoing) -> None:
        record = to_record(outgoing)
        error = await self._batching.deliver(record)
        if error is not None and error.code() in SHARED_ERRORS:
            if self._is_closing:
                raise KafkaException(error)
            self._single = self._single or LastingProducer(
                {**self._settings, "batch.num.messages": 1}, prefer_idempotence=False)
            error = await self._single.deliver(record)
        if error is not None:
            raise InvalidMessage(error.str()) if error.code() in REFUSALS else KafkaException(error)

    def _watch_cluster(self) -> None:
        """The clients report harmless disconnections too, and never a recovery. So this asks."""
        while not self._is_closing:
            if self._is_in_doubt:
                self._is_in_doubt = False
                try:
                    self._batching.client.list_topics(timeout=PROBE_SECONDS)
                except KafkaException as error:
                    self._is_in_doubt = self._is_away = True
                    cause = KafkaException(self._last_error or error.args[0])
                    self._methods.report_source_error(self._target, cause, SOURCE)
                else:
                    self._last_error, self._is_away = None, False
                    self._methods.report_source_ready(self._target, SOURCE)
            time.sleep(POLL_SECONDS)
