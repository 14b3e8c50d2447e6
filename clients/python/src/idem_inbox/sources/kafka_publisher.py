"""Publishes to Kafka with delivery reports, and reports whether the cluster can be reached."""
import asyncio
import time
from collections.abc import Mapping
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, Self

from confluent_kafka import KafkaError, KafkaException, Producer

from ..messages.errors import InvalidMessage
from ..messages.log import log
from ..messages.types import Outgoing
from ..runner.interface import AnyRunner
from ..runner.relay import AnyRelay
from .hosting import Calls, finish, in_thread
from .kafka_records import to_record
from .kafka_settings import producer_settings

SOURCE = "Kafka"
POLL_SECONDS = 0.2
PROBE_SECONDS = 5
# No retry of the same message can succeed.
REFUSALS = (KafkaError.MSG_SIZE_TOO_LARGE, KafkaError.INVALID_RECORD,
            KafkaError.INVALID_TIMESTAMP, KafkaError.TOPIC_EXCEPTION)


class Publisher:
    """Entering it makes it the target's default publisher."""

    def __init__(self, settings: Mapping[str, Any],
                 target: AnyRunner[Any, Any] | AnyRelay[Any]) -> None:
        self._settings = {**producer_settings(settings, target.publish_timeout),
                          "error_cb": self.note_error}
        self._error_callback = settings.get("error_cb")
        self._target = target
        self._methods: Any = AnyRunner if isinstance(target, AnyRunner) else AnyRelay
        self._client = Producer(self._settings)
        self._last_error: Any = None
        self._is_in_doubt = True
        self._is_closing = False

    async def __aenter__(self) -> Self:
        Calls(self._target).publish_with(self._publish)
        self._methods.report_source_waiting(self._target, SOURCE)
        self._threads = [in_thread(self._serve_callbacks), in_thread(self._watch_cluster)]
        return self

    async def __aexit__(self, *_: object) -> None:
        self._is_closing = True
        await finish(asyncio.wait(self._threads, timeout=PROBE_SECONDS + 1))
        del self._client  # this closes it; what is unconfirmed stays in the outbox

    def note_error(self, error: Any) -> None:
        """The error callback of both clients."""
        if error.code() != KafkaError._ALL_BROKERS_DOWN:  # which does not say why
            self._last_error = error
        self._is_in_doubt = True
        if self._error_callback:
            self._error_callback(error)

    async def _publish(self, outgoing: Outgoing) -> None:
        report: Future[Any] = Future()
        report.set_running_or_notify_cancel()
        try:
            self._client.produce(**to_record(outgoing),
                                 on_delivery=lambda error, _: report.set_result(error))
        except KafkaException as refusal:
            report.set_result(refusal.args[0])
        if (error := await asyncio.wrap_future(report)) is not None:
            raise InvalidMessage(error.str()) if error.code() in REFUSALS else KafkaException(error)

    def _serve_callbacks(self) -> None:
        while not self._is_closing:
            try:
                self._client.poll(POLL_SECONDS)
            except KafkaException:  # how poll() reports a fatal error
                time.sleep(1)
                broken, self._client = self._client, Producer(self._settings)
                with suppress(Exception):
                    broken.flush(1)  # reports the messages that failed with it
                del broken
            except Exception:
                log.exception("a callback in Kafka's settings failed")

    def _watch_cluster(self) -> None:
        """The clients report harmless disconnections too, and never a recovery. So this asks."""
        while not self._is_closing:
            if self._is_in_doubt:
                self._is_in_doubt = False
                try:
                    self._client.list_topics(timeout=PROBE_SECONDS)
                except KafkaException as error:
                    self._is_in_doubt = True
                    cause = KafkaException(self._last_error or error.args[0])
                    self._methods.report_source_error(self._target, cause, SOURCE)
                else:
                    self._last_error = None
                    self._methods.report_source_ready(self._target, SOURCE)
            time.sleep(POLL_SECONDS)
