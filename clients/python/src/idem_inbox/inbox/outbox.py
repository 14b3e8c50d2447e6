"""An Inbox's outbox. It publishes in the caller's thread or task, one message at a time."""
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial

from ..database.consumer import Consumer
from ..database.interface import Rows
from ..database.time_limits import Job, current_job
from ..messages.errors import RunnerStopped, UsageError, raise_if_no_verdict
from ..messages.events import CauseLog
from ..messages.headers import encode_outgoing
from ..messages.returned import require_nothing
from ..messages.types import Body, Message, Outgoing, Position, Result, bytes_of, key_of, retry
from ..outbox.concurrency import LARGEST_TAKE, MOST_BYTES
from ..outbox.destinations import check_timeout
from ..outbox.failures import failure_of
from ..outbox.leases import Lease, Take
from ..outbox.sending import DELETE_EVERY, Confirmed, store_outgoing
from ..outbox.stored_form import is_effect, to_outgoing
from ..outbox.sweeper import Deliver, Sweeper
from ..runtime.interface import Runtime
from .transactions import InboxTransactions

FIRST_TAKE = 10
PUBLISH_SECONDS = 30


class Sweep(Sweeper):
    """One call of sweep(). Its calls run between the rounds, so no lease is renewed."""

    def __init__(self, sender: Consumer, database: InboxTransactions, publish: Deliver,
                 older_than: float, timeout: float) -> None:
        super().__init__(sender, database, CauseLog(sender.name), older_than=older_than,
                         lease=2 * timeout + DELETE_EVERY)
        self._publish = publish
        self._give_up_at = time.monotonic() + timeout
        self._errors: dict[str, Exception] = {}  # by outgoing message
        self._published, self._wanted = 0, FIRST_TAKE

    async def run(self) -> int:
        try:
            while self._wanted or self._held:
                await self._run_round(may_take=True)
        except Exception:
            if self._held:  # the error is a call's, and the calls before it have to be recorded
                await self._run_round(may_take=False)
            raise
        finally:
            self._log.flush(everything=True)
        if self._errors:
            raise next(iter(self._errors.values()))
        return self._published

    def _reserve(self) -> list[Take]:
        count, self._wanted = self._wanted, 0
        return [Take(None, min(max(count, FIRST_TAKE), LARGEST_TAKE), MOST_BYTES)] if count else []

    async def _start(self, take: Take, leases: list[Lease]) -> None:
        record_at = time.monotonic() + DELETE_EVERY
        try:
            for lease in leases:
                if lease.id not in self._errors:
                    await self._try(lease, self._publish)
                    if lease.error:
                        raise_if_no_verdict(lease.error)
                    if time.monotonic() >= record_at:
                        break
        finally:
            for lease in leases:
                self._end(lease, RunnerStopped())  # which gives back those that were not tried

    def _release(self, lease: Lease) -> None:
        if lease.failure:
            self._errors[lease.id] = lease.failure
        self._published += not lease.error
        # Failed messages become due again, so a sweep during an outage has to be ended.
        if not lease.error or (lease.failure and time.monotonic() < self._give_up_at):
            self._wanted += 2


class Outbox:
    def __init__(self, consumer: Consumer, database: InboxTransactions, runtime: Runtime,
                 publish: Callable[[Outgoing], object] | None, timeout: float | None) -> None:
        self._timeout = PUBLISH_SECONDS if timeout is None else timeout
        check_timeout(self._timeout)
        self._consumer = consumer
        self._database = database
        self._runtime = runtime
        self.publish = publish
        # Only a second thread can be abandoned, and many broker clients allow none.
        self._enforces_timeout = runtime.is_async or timeout is not None

    async def send(self, tx: object, cause: Message | Position, destination: str, body: Body,
                   headers: Mapping[str, object] | None) -> str:
        new_id = await store_outgoing(self._database.query_as_consumer, tx, self._consumer, cause,
                                      destination, bytes_of(body), encode_outgoing(headers, {}))
        if job := current_job.get():  # a runner's handler may send through an Inbox
            job.has_sent = True
        return new_id

    async def publish_for(self, messages: Sequence[Message | Position]) -> dict[str, Result]:
        """Publishes what these processed messages have sent.

        Returns the failures by id: ack if the outgoing message was parked, or else retry.
        """
        if not messages:
            return {}
        keys = list(dict.fromkeys(map(key_of, messages)))
        is_stream = isinstance(messages[0], Position)
        failures: dict[str, Result] = {}
        try:
            while rows := await self._database.statement(self._consumer.sql.unsent_ready, keys,
                                                         self._consumer.name):
                has_published_all = await self._publish_rows(rows, is_stream, failures)
                # A stream's backlog comes first, a part at a time.
                if not (is_stream and has_published_all) or rows[-1][-1] == keys[-1]:
                    break
        except Exception as error:
            return dict.fromkeys(keys, retry(error))
        if not (is_stream and failures):
            return failures
        [(key, failure)] = failures.items()
        later = keys[keys.index(key):] if key in keys else keys
        return dict.fromkeys(later if failure.verdict == "retry" else later[:1], failure)

    async def _publish_rows(self, rows: Rows, is_stream: bool, failures: dict[str, Result]) -> bool:
        """A failure, or the message of an effect, holds back the rest of its claim or stream."""
        confirmed = Confirmed(self._consumer, self._database)
        held: set[str] = set()
        for *columns, key in rows:
            outgoing = to_outgoing(*columns)
            if key in held or (is_stream and held) or is_effect(outgoing):
                held.add(key)
                continue
            try:
                await self._publish_one(outgoing)
                confirmed.ids.append(outgoing.id)
            except Exception as error:
                await confirmed.delete()
                raise_if_no_verdict(error)
                held.add(key)
                failure = failure_of(error)
                [[is_parked]] = await self._database.statement(
                    self._consumer.sql.unsent_fail, key, self._consumer.name, outgoing.id,
                    failure.reason, failure.retry)
                failures[key] = Result("ack" if is_parked else "retry", error=error)
            await confirmed.delete(only_if_due=True)
        await confirmed.delete()
        return not held

    async def _publish_one(self, outgoing: Outgoing) -> None:
        assert self.publish
        require_nothing(await self._runtime.call(self.publish, outgoing))

    async def _publish_in_time(self, outgoing: Outgoing) -> None:
        job, ended = Job(), self._runtime.signal()

        async def run() -> bool:
            await job.run(partial(self._publish_one, outgoing))
            return False  # so that no idle thread stays behind

        cancel = self._runtime.launch(run, ended, is_transaction=False)
        try:
            await ended.wait(self._timeout)
        finally:
            if cancel:
                cancel()
        if job.error or not job.is_done:
            raise job.error or TimeoutError(f"no confirmation within {self._timeout:g} seconds")

    async def sweep(self, older_than: float) -> int:
        if self.publish is None:
            raise UsageError("the inbox has no publish callback")
        publish = self._publish_in_time if self._enforces_timeout else self._publish_one
        return await Sweep(self._consumer, self._database, publish, older_than, self._timeout).run()
