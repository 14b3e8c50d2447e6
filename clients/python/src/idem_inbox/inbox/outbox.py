"""An Inbox's outbox. It publishes in the caller's thread or task, one message at a time."""
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial

from ..database.consumer import Consumer
from ..database.interface import Rows
from ..database.time_limits import current_job
from ..messages.errors import UsageError, raise_if_no_verdict
from ..messages.headers import encode_outgoing
from ..messages.log import log
from ..messages.types import Body, Message, Outgoing, Position, Result, bytes_of, key_of, retry
from ..outbox.concurrency import LARGEST_TAKE, MOST_BYTES
from ..outbox.destinations import check_timeout, require_confirmation
from ..outbox.failures import failure_of
from ..outbox.handler_outbox import DELETE_EVERY
from ..outbox.leases import Lease, LeaseStore, Round, Take
from ..outbox.sending import store_outgoing
from ..outbox.stored_form import is_effect, to_outgoing
from ..runtime.interface import Runtime
from .transactions import InboxTransactions

# Runs a publish, and raises TimeoutError after that many seconds.
Within = Callable[[float, Callable[[], Awaitable[object]]], Awaitable[object]]

FIRST_TAKE = 10


class Outbox:
    def __init__(self, consumer: Consumer, database: InboxTransactions, runtime: Runtime,
                 publish: Callable[[Outgoing], object] | None, timeout: float,
                 within: Within) -> None:
        check_timeout(timeout)
        self._consumer = consumer
        self._database = database
        self._runtime = runtime
        self.publish = publish
        self._timeout = timeout
        self._within = within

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
        run, sql = self._database.statement, self._consumer.sql
        confirmed: list[str] = []
        deleted_at = time.monotonic()
        held: set[str] = set()

        async def delete() -> None:
            nonlocal deleted_at
            if confirmed:
                await run(sql.sent, list(confirmed))
                confirmed.clear()
            deleted_at = time.monotonic()

        for *columns, key in rows:
            outgoing = to_outgoing(*columns)
            if key in held or (is_stream and held) or is_effect(outgoing):
                held.add(key)
                continue
            try:
                await self._publish_one(outgoing)
                confirmed.append(outgoing.id)
            except Exception as error:
                await delete()
                raise_if_no_verdict(error)
                held.add(key)
                failure = failure_of(error)
                await run(sql.unsent_fail, outgoing.id, failure.reason, failure.retry)
                failures[key] = Result("retry" if failure.retry else "ack", error=error)
            if time.monotonic() > deleted_at + DELETE_EVERY:
                await delete()
        await delete()
        return not held

    async def _publish_one(self, outgoing: Outgoing) -> None:
        assert self.publish
        require_confirmation(await self._runtime.call(self.publish, outgoing))

    async def sweep(self, older_than: float) -> int:
        """Runs the dispatcher's rounds until nothing is due. No lease is renewed meanwhile."""
        if self.publish is None:
            raise UsageError("the inbox has no publish callback")
        store = LeaseStore(self._consumer, self._database, older_than,
                           2 * self._timeout + DELETE_EVERY, effects=[], destinations=None)
        asked = Round(takes=[Take(None, FIRST_TAKE, MOST_BYTES)])
        errors: dict[str, Exception] = {}  # by outgoing message
        published, give_up_at = 0, time.monotonic() + self._timeout
        while leases := (await store.exchange(asked)).taken.get(None):
            asked = Round()
            try:
                await self._publish_leases(leases, asked, errors)
            except Exception:
                await store.exchange(asked)
                raise
            published += len(asked.confirmed)
            # Failed messages become due again, so a sweep during an outage has to be ended.
            if asked.confirmed or (asked.failed and time.monotonic() < give_up_at):
                count = 2 * (len(asked.confirmed) + len(asked.failed))
                asked.takes = [Take(None, min(max(count, FIRST_TAKE), LARGEST_TAKE), MOST_BYTES)]
            del leases  # or two batches would be in memory
        if errors:
            raise next(iter(errors.values()))
        return published

    async def _publish_leases(self, leases: list[Lease], asked: Round,
                              errors: dict[str, Exception]) -> None:
        """Notes each outcome in the round, which gives back the leases that were not tried."""
        record_at = time.monotonic() + DELETE_EVERY
        asked.given_back = list(leases)
        for lease in leases:
            if lease.id in errors:
                continue
            outgoing = to_outgoing(lease.id, lease.destination, lease.body, lease.headers)
            try:
                await self._within(self._timeout, partial(self._publish_one, outgoing))
                asked.confirmed.append(lease.id)
            except Exception as error:
                raise_if_no_verdict(error)
                errors[lease.id] = error
                asked.failed.append((lease, failure := failure_of(error, lease.failures + 1)))
                if not failure.retry:
                    log.error("consumer %a, message %.200a: an outgoing message was parked",
                              self._consumer.name, lease.message_id, exc_info=error)
            asked.given_back.remove(lease)
            if time.monotonic() >= record_at:
                return
