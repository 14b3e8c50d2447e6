"""Feeds a runner from the partitions that a consumer group assigns to this process."""
import asyncio
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import closing
from functools import partial
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition

from ..messages.errors import RunnerStopped, UnstorableMessage
from ..messages.log import log
from ..messages.types import Message
from ..runner.interface import AnyRunner, TaskRunner, ThreadRunner
from .hosting import Calls, finish, in_thread
from .kafka_internals import has_joined
from .kafka_records import to_message
from .kafka_rewind import RewindGuard
from .kafka_settings import create_client
from .kafka_status import CHECK_SECONDS, MemberStatus, Partition
from .kafka_window import Window, epoch_of

BUSY_POLL_SECONDS = 0.01
IDLE_POLL_SECONDS = 0.1
COMMIT_SECONDS = 0.5
CLOSE_SECONDS = 5
REJOIN_SECONDS = 1
OFFSETS_SECONDS = 3
# Pausing discards what the client has fetched, and resuming can take a second. So records are
# read well ahead of the windows, up to this weight in all, or the minimum for each partition.
READ_AHEAD = 32 << 20
MIN_READ_AHEAD = 4 << 20
REBALANCING = (KafkaError.REBALANCE_IN_PROGRESS, KafkaError.ILLEGAL_GENERATION,
               KafkaError.UNKNOWN_MEMBER_ID)
# After this error, the client keeps the partitions but never reads them. It has no code of its own.
NO_OFFSETS = "Failed to fetch committed offset"
UNKNOWN_TOPIC_ID = 100  # older clients have no name for it
DELETED = (KafkaError.UNKNOWN_TOPIC_OR_PART, UNKNOWN_TOPIC_ID)


class GroupMember:
    """One thread polls and never waits for the runner, so an outage causes no rebalance."""

    def __init__(self, settings: dict[str, Any], topics: list[str], runner: AnyRunner[Any, Any],
                 on_error: Callable[[Any], None], refuse_old_records: bool) -> None:
        self._settings = {**settings, "error_cb": on_error}
        self._topics, self._runner = topics, runner
        self._refuse_old_records = refuse_old_records
        self._ends_at_reset = any(str(settings.get(name)).lower() == "error"
                                  for name in ("auto.offset.reset", "topic.auto.offset.reset"))
        # Under this protocol, a member that gets no partition is not told that it has joined.
        self._joins_silently = str(settings.get("group.protocol")).lower() == "consumer"
        self._loop = asyncio.get_running_loop()
        self._looking_up = asyncio.Lock()
        self._window_size = max(100, 10 * runner.slots)
        self._windows: dict[Partition, Window] = {}
        self._lingering: dict[Partition, list[Future[None]]] = {}
        self._status = MemberStatus(runner, topics, self._windows)
        self._commit_due = self._start_due = self._refetch_due = 0.0
        self._has_commit_failed = self._is_stopping = self._is_closing = False
        self._must_rejoin = False
        self._failure: BaseException | None = None

    async def run(self) -> None:
        calls, polling = Calls(self._runner), None
        AnyRunner.report_source_waiting(self._runner, self._status.name)
        try:
            await calls.start()
            polling = in_thread(self._consume)
            await asyncio.shield(polling)
        finally:
            self._is_stopping = True
            await finish(calls.stop())
            self._is_closing = True
            if polling:  # without a broker, the last commit would wait for the session's timeout
                await finish(asyncio.wait([polling], timeout=CLOSE_SECONDS))

    def _consume(self) -> None:
        self._join_and_poll()
        while self._must_rejoin and not self._is_stopping:
            self._must_rejoin = False
            self._drop(list(self._windows))
            time.sleep(REJOIN_SECONDS)
            self._join_and_poll()

    def _join_and_poll(self) -> None:
        with closing(create_client(Consumer, self._settings, lambda: self._is_stopping)) as client:
            client.subscribe(self._topics, on_assign=self._on_assign, on_revoke=self._on_revoke,
                             on_lost=self._release)
            while not (self._is_closing or self._must_rejoin):
                self._read(client)
                self._start_windows(client)
                for window in self._windows.values():
                    window.advance()
                if self._is_commit_due():
                    self._commit(client)
                if not self._is_stopping:
                    if isinstance(self._failure, RunnerStopped):
                        return
                    if self._failure:
                        raise self._failure
                    self._fill_windows()
                self._limit_reading(client)
                self._update_status(client)

    def _read(self, client: Any) -> None:
        is_busy = any(window.has_waiting for window in self._windows.values())
        record = client.poll(BUSY_POLL_SECONDS if is_busy else IDLE_POLL_SECONDS)
        deadline = time.monotonic() + BUSY_POLL_SECONDS
        while record is not None:
            error, partition = record.error(), (record.topic(), record.partition())
            if error is not None and error.code() != KafkaError._PARTITION_EOF:
                self._report(error, *partition)
            elif window := self._windows.get(partition):
                self._status.failed_partitions.pop(partition, None)
                if error is None:
                    window.add(record)
                else:
                    window.note_end(record.offset())
                if window.weight > self._read_ahead():
                    return
            record = client.poll(0) if time.monotonic() < deadline else None

    def _start_windows(self, client: Any) -> None:
        partitions = [TopicPartition(*partition)
                      for partition, window in self._windows.items() if window.needs_start]
        if not partitions or time.monotonic() < self._start_due:
            return
        try:
            for each in client.committed(partitions, OFFSETS_SECONDS):
                if each.error is None:
                    self._windows[each.topic, each.partition].start(
                        each.offset, epoch_of(each), partial(client.seek, each))
                else:
                    self._postpone_start(each.error)
        except KafkaException as refusal:
            self._postpone_start(refusal.args[0])

    def _postpone_start(self, error: Any) -> None:
        self._start_due = time.monotonic() + REJOIN_SECONDS
        self._report(error)

    def _update_status(self, client: Any) -> None:
        status = self._status
        if self._joins_silently and not status.is_member:
            status.is_member = has_joined(client)
        if time.monotonic() >= self._refetch_due:
            self._refetch_due = time.monotonic() + CHECK_SECONDS
            # After a pause, the client reports the error again, or else an idle partition's end.
            if failed := [TopicPartition(*partition) for partition in status.failed_partitions
                          if not self._windows[partition].is_paused]:
                client.pause(failed)
                client.resume(failed)
        status.check_a_topic(client)
        status.show()

    def _read_ahead(self) -> int:
        return max(MIN_READ_AHEAD, READ_AHEAD // len(self._windows))

    def _limit_reading(self, client: Any) -> None:
        for partition, window in self._windows.items():
            if not window.is_paused and window.weight > self._read_ahead():
                client.pause([TopicPartition(*partition)])
                window.is_paused = True
            elif window.is_paused and window.weight <= self._read_ahead() // 2:
                client.resume([TopicPartition(*partition)])
                window.is_paused = False

    def _fill_windows(self) -> None:
        """A record in the runner can occupy a thread, so busy partitions share two windows."""
        busy = [window for window in self._windows.values() if window.weight]
        try:
            for window in busy:
                window.fill(self._submit, most_running=max(1, 2 * self._window_size // len(busy)))
        except RunnerStopped as stopped:  # during a lookup
            self._failure = self._failure or stopped

    def _may_have_forgotten(self, record: Any, unless_new: bool) -> Future[bool]:
        async def look_up() -> bool:
            async with self._looking_up:  # a new group asks about all its partitions at once
                if isinstance(runner, ThreadRunner):
                    return await asyncio.to_thread(ThreadRunner.may_have_forgotten, runner, message,
                                                   unless_new=unless_new)
                return await TaskRunner.may_have_forgotten(runner, message, unless_new=unless_new)

        runner: Any = self._runner
        message = to_message(record, redelivered=False)
        return asyncio.run_coroutine_threadsafe(look_up(), self._loop)

    def _submit(self, message: Message) -> Future[None]:
        runner: Any = self._runner
        if isinstance(runner, ThreadRunner):
            handling = ThreadRunner.submit(runner, message)
        else:  # tasks start in the order of these calls
            handling = asyncio.run_coroutine_threadsafe(
                TaskRunner.handle(runner, message), self._loop)
        handling.add_done_callback(self._note_failure)
        return handling

    def _note_failure(self, handling: Future[None]) -> None:
        """No offset can pass a record that is neither processed nor stored, so consuming ends."""
        error = RunnerStopped() if handling.cancelled() else handling.exception()
        if error and not self._failure and not isinstance(error, UnstorableMessage):
            self._failure = error

    def _is_commit_due(self) -> bool:
        is_needed = any(window.needs_commit for window in self._windows.values())
        return (is_needed and not self._has_commit_failed) or time.monotonic() >= self._commit_due

    def _offset_to_commit(self, partition: Partition, window: Window) -> Any:
        # With too early an epoch, the client goes back to the markers, or ends if it may not reset.
        if window.epoch is None or (window.is_past_markers and self._ends_at_reset):
            return TopicPartition(*partition, window.next_offset)
        return TopicPartition(*partition, window.next_offset, leader_epoch=window.epoch)

    def _commit(self, client: Any) -> None:
        offsets = [self._offset_to_commit(partition, window)
                   for partition, window in self._windows.items() if window.uncommitted]
        if not offsets:
            return
        try:
            results = [((each.topic, each.partition), each.error)
                       for each in client.commit(offsets=offsets, asynchronous=False)]
        except KafkaException as refusal:
            results = [((each.topic, each.partition), refusal.args[0]) for each in offsets]
        self._commit_due = time.monotonic() + COMMIT_SECONDS
        self._has_commit_failed = any(error is not None for _, error in results)
        if not self._has_commit_failed:
            self._status.note_success()
        for partition, error in results:
            if error is None:
                self._windows[partition].uncommitted = 0
            elif error.code() in DELETED:  # the offset would skip the records of a new topic
                self._drop(list(self._windows))
                self._must_rejoin = True
                self._report(error, partition[0])
                return
            elif error.code() == KafkaError.TOPIC_AUTHORIZATION_FAILED:
                self._report(error, *partition)
            elif error.code() not in REBALANCING:
                self._report(error)

    def _report(self, error: Any, topic: str = "", partition: int = -1) -> None:
        """The client recovers from every other error by itself."""
        if error.str().startswith(NO_OFFSETS):
            self._must_rejoin = True
        if error.fatal() or error.code() in (KafkaError._FATAL, KafkaError._AUTO_OFFSET_RESET):
            self._failure = self._failure or KafkaException(error)
        else:
            self._status.note_error(error, topic, partition)

    # The client calls these three from poll() and close(), and then changes the assignment itself,
    # eagerly or incrementally.

    def _on_assign(self, _client: Any, partitions: list[Any]) -> None:
        for each in partitions:
            partition = (each.topic, each.partition)
            self._windows[partition] = Window(
                self._window_size, self._lingering.pop(partition, []),
                RewindGuard(self._may_have_forgotten, self._refuse_old_records))
        log.info("consumer %a: assigned %d partitions of %a", self._runner.consumer,
                 len(self._windows), self._status.name)
        self._status.note_success()

    def _on_revoke(self, client: Any, partitions: list[Any]) -> None:
        for window in self._windows.values():
            window.advance()
        self._commit(client)
        self._release(client, partitions)

    def _release(self, client: Any, partitions: list[Any]) -> None:
        for each in partitions:
            window = self._windows.get((each.topic, each.partition))
            if window and window.is_paused:  # a pause would outlast the assignment
                client.resume([each])
        self._drop([(each.topic, each.partition) for each in partitions])

    def _drop(self, partitions: list[Partition]) -> None:
        """The runner finishes what it has. The inbox decides between it and the next owner."""
        for partition in partitions:
            self._status.failed_partitions.pop(partition, None)
            if window := self._windows.pop(partition, None):
                self._lingering[partition] = window.unsettled()
        self._status.is_member = bool(self._windows)
