"""A producer with delivery reports, which outlives the fatal errors of its client."""
import asyncio
import time
from collections import deque
from contextlib import suppress
from functools import partial
from typing import Any

from confluent_kafka import KafkaError, KafkaException, Producer

from ..messages.log import log
from .hosting import in_thread
from .kafka_settings import create_client

POLL_SECONDS = 0.2
NO_PRODUCER_ID = (KafkaError.CLUSTER_AUTHORIZATION_FAILED, KafkaError._UNSUPPORTED_FEATURE,
                  KafkaError.TRANSACTIONAL_ID_AUTHORIZATION_FAILED)


class LastingProducer:
    client: Any = None

    def __init__(self, settings: dict[str, Any], prefer_idempotence: bool) -> None:
        self._settings = settings
        self._adds_idempotence = prefer_idempotence and "enable.idempotence" not in settings
        self._is_closing = False
        self._loop = asyncio.get_running_loop()
        self._reports: deque[tuple[asyncio.Future[Any], Any]] = deque()
        self._is_loop_woken = False
        self._creating = in_thread(self._create_client)  # which can wait for a token
        self._serving: asyncio.Future[None] | None = None

    async def start(self) -> None:
        """Raises KafkaException for a bad setting."""
        await asyncio.shield(self._creating)
        self._serving = self._serving or in_thread(self._serve_callbacks)

    async def deliver(self, record: dict[str, Any]) -> Any:
        """Returns the error, or None."""
        if not self._serving:
            await self.start()
        report: asyncio.Future[Any] = self._loop.create_future()
        try:
            self.client.produce(**record, on_delivery=partial(self._on_delivery, report))
        except KafkaException as refusal:
            return refusal.args[0]
        return await report

    async def close(self, seconds: float) -> None:
        self._is_closing = True
        await asyncio.wait([self._serving or self._creating], timeout=seconds)
        self.client = None  # this closes it; what is unconfirmed stays in the outbox

    def _on_delivery(self, report: asyncio.Future[Any], error: Any, _record: object) -> None:
        """Runs in the polling thread. A batch's reports wake the event loop only once."""
        self._reports.append((report, error))
        if not self._is_loop_woken:
            self._is_loop_woken = True
            with suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(self._pass_reports_on)

    def _pass_reports_on(self) -> None:
        self._is_loop_woken = False
        while self._reports:
            report, error = self._reports.popleft()
            if not report.cancelled():
                report.set_result(error)

    def _create_client(self) -> None:
        added = {"enable.idempotence": True} if self._adds_idempotence else {}
        try:
            self.client = create_client(Producer, self._settings | added, lambda: self._is_closing)
        except KafkaException:
            if self._is_closing:
                return
            if not added:
                raise
            self._adds_idempotence = False  # a setting such as retries=0 rules it out
            self._create_client()

    def _serve_callbacks(self) -> None:
        while not self._is_closing:
            try:
                self.client.poll(POLL_SECONDS)
            except KafkaException as fatal:  # how poll() reports a fatal error
                self._replace_client(fatal.args[0])
            except Exception:
                log.exception("a callback in Kafka's settings failed")

    def _replace_client(self, error: Any) -> None:
        if self._adds_idempotence and error.code() in NO_PRODUCER_ID:
            log.warning("publishing to Kafka without idempotence (%s)", error.str())
            self._adds_idempotence = False
        else:
            time.sleep(1)
        broken = self.client
        self._create_client()
        with suppress(Exception):
            broken.flush(1)  # reports the messages that failed with it
