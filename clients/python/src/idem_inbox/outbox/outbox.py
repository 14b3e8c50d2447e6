"""An Inbox's outbox: stores what handlers send, and publishes it after the commit or in a sweep."""
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from ..database.consumer import Consumer
from ..database.interface import Database, Rows
from ..database.statements import interval
from ..database.time_limits import current_job
from ..messages.error_text import describe
from ..messages.errors import InvalidMessage, UsageError, raise_if_no_verdict
from ..messages.handling import running_handler
from ..messages.headers import encode_outgoing
from ..messages.log import log
from ..messages.types import Body, Message, Outgoing, Position, Result, bytes_of, key_of, retry
from ..runtime.interface import Runtime
from . import stored_form, unpublished
from .destinations import check_timeout, require_confirmation

# Runs a publish, and raises TimeoutError after that many seconds.
Within = Callable[[float, Callable[[], Awaitable[object]]], Awaitable[object]]

FIRST_TAKE = 10
LARGEST_TAKE = 100
DELETE_EVERY = 1  # seconds; a crash repeats no more than was published in that time
MOST_WARNINGS = 100

_warned_of: set[tuple[str, str]] = set()  # for the process, since an Inbox may last for one call


@dataclass
class Progress:
    published: int = 0
    # By incoming message: ack if its outgoing message was parked, or else retry.
    failures: dict[str, Result] = field(default_factory=dict)


def _sequence_of(message_id: str, stream: str | None) -> tuple[bool, str]:
    """The outgoing messages of one claim, or of one stream, are published in order."""
    return (False, message_id) if stream is None else (True, stream)


def _warn_of_effect(consumer: str, effect: str) -> None:
    if (consumer, effect) not in _warned_of and len(_warned_of) < MOST_WARNINGS:
        _warned_of.add((consumer, effect))
        log.warning("consumer %a: publishes a message that is marked for the effect %a, so no"
                    " runner will perform it; unless the publisher performs it, leave the outbox"
                    " to a runner or relay that has the effect", consumer, effect)


class Outbox:
    def __init__(self, consumer: Consumer, database: Database, runtime: Runtime,
                 publish: Callable[[Outgoing], object] | None, timeout: float,
                 within: Within) -> None:
        check_timeout(timeout)
        self._consumer = consumer
        self._database = database
        self._runtime = runtime
        self.publish = publish
        self.timeout = timeout
        self._within = within

    async def send(self, tx: object, cause: Message | Position, destination: str, body: Body,
                   headers: Mapping[str, object] | None) -> str:
        content, stored = bytes_of(body), encode_outgoing(headers, {})
        [[new_id]] = await self._database.query_as_consumer(
            tx, self._consumer.sql.send, destination, content, stored, key_of(cause),
            self._consumer.name)
        if job := current_job.get():  # a runner's handler may send through an Inbox
            job.has_sent = True
        if (handling := running_handler()) and handling.sent is not None:
            handling.sent.append((new_id, destination, content, stored))
        return str(new_id)

    async def _deliver(self, outgoing: Outgoing, has_timeout: bool) -> None:
        if has_timeout:
            await self._within(self.timeout, partial(self._publish_one, outgoing))
        else:
            await self._publish_one(outgoing)

    async def _publish_one(self, outgoing: Outgoing) -> None:
        assert self.publish
        if stored_form.is_effect(outgoing):
            _warn_of_effect(self._consumer.name, outgoing.destination)
        require_confirmation(await self._runtime.call(self.publish, outgoing))

    async def _publish_rows(self, rows: Rows, progress: Progress, deadline: float | None = None,
                            tx: object = None) -> None:
        """Publishes in order. A failure holds back the rest of its claim or stream.

        deadline: in a sweep, when the rest of the lease gets too short for another publish.
            Without one, publish_timeout does not apply either.
        tx: the transaction that has locked the rows, on a database older than 1.3.
        """
        run = self._database.statement if tx is None else partial(self._database.query, tx)
        confirmed: list[str] = []
        deleted_at = time.monotonic()
        held: set[tuple[bool, str]] = set()

        async def delete() -> None:
            nonlocal deleted_at
            if confirmed:
                await run(self._consumer.sql.sent, list(confirmed))
                confirmed.clear()
            deleted_at = time.monotonic()

        for new_id, destination, body, headers, key, stream in rows:
            group = _sequence_of(key, stream)
            if group in held:
                continue
            try:
                await self._deliver(stored_form.to_outgoing(new_id, destination, body, headers),
                                    has_timeout=deadline is not None)
            except Exception as error:
                await delete()
                raise_if_no_verdict(error)
                held.add(group)
                parked = tx is None and await self._record(new_id, error)
                progress.failures[key] = Result("ack" if parked else "retry", error=error)
            else:
                confirmed.append(new_id)
                progress.published += 1
            if deadline is not None and time.monotonic() > deadline:
                break
            if time.monotonic() > deleted_at + DELETE_EVERY:
                await delete()
        await delete()

    async def _record(self, new_id: str, error: Exception) -> bool:
        """Returns whether the outgoing message is parked now."""
        again = not isinstance(error, InvalidMessage)
        rows = await self._database.if_available(
            "idem_unsent_fail", self._consumer.sql.unsent_fail, new_id, describe(error), again)
        return not again and rows is not None

    async def _unsent(self, keys: list[str], stream: str | None) -> Rows:
        sql, values = self._consumer.sql, (stream, keys, self._consumer.name)
        rows = await self._database.if_available("idem_unsent_ready", sql.unsent_ready, *values)
        return await self._database.statement(sql.unsent, *values) if rows is None else rows

    async def publish_for(self, messages: Sequence[Message | Position]) -> dict[str, Result]:
        """Publishes what these processed messages have sent. Returns the failures by id."""
        if not messages:
            return {}
        keys = list(dict.fromkeys(map(key_of, messages)))
        stream = messages[0].stream if isinstance(messages[0], Position) else None
        progress = Progress()
        try:
            while rows := await self._unsent(keys, stream):
                await self._publish_rows(rows, progress)
                # A stream's backlog comes first, a part at a time.
                if stream is None or progress.failures or rows[-1][4] == keys[-1]:
                    break
        except Exception as error:
            return dict.fromkeys(keys, retry(error))
        if stream is None or not progress.failures:
            return progress.failures
        [(key, failure)] = progress.failures.items()
        later = keys[keys.index(key):] if key in keys else keys
        return dict.fromkeys(later if failure.verdict == "retry" else later[:1], failure)

    async def sweep(self, older_than: float) -> int:
        if self.publish is None:
            raise UsageError("the inbox has no publish callback")
        progress = Progress()
        # An age of zero asks for everything now, including what this process's earlier sweeps
        # failed to publish, which the schedule would delay.
        overdue = [] if older_than else unpublished.take(self._consumer.name)
        if await self._sweep_due(older_than, progress):
            await self._sweep_overdue(overdue, progress)
        else:
            await self._sweep_locked(older_than, progress)
        for key, failure in progress.failures.items():
            if failure.verdict == "retry":
                unpublished.note(self._consumer.name, key)
            else:
                log.error("consumer %a, message %.200a: an outgoing message was parked",
                          self._consumer.name, key, exc_info=failure.error)
        for failure in progress.failures.values():
            assert failure.error
            raise failure.error
        return progress.published

    async def _sweep_due(self, older_than: float, progress: Progress) -> bool:
        """Returns False on a database without a schedule."""
        timeout, started, size = self.timeout, time.monotonic(), FIRST_TAKE
        while True:
            deadline, before = time.monotonic() + timeout, progress.published
            rows = await self._database.if_available(
                "idem_unsent_take", self._consumer.sql.unsent_take, self._consumer.name, size,
                interval(older_than), interval(2 * timeout))
            if not rows:
                return rows is not None
            await self._publish_rows(rows, progress, deadline)
            del rows  # or two batches would be in memory
            # Failed messages become due again, so a sweep during an outage has to be ended.
            if progress.published == before and time.monotonic() > started + timeout:
                return True
            # Taking a message counts an attempt, so take no more than there is time for.
            size = min(2 * size, LARGEST_TAKE) if time.monotonic() < deadline else 1

    async def _sweep_overdue(self, keys: list[str], progress: Progress) -> None:
        started = time.monotonic()
        for key in keys:
            if progress.failures and time.monotonic() > started + self.timeout:
                return
            if key not in progress.failures:
                # As one sequence, because a position's rows include those of earlier ones.
                await self._publish_rows(await self._unsent([key], ""), progress, float("inf"))

    async def _sweep_locked(self, older_than: float, progress: Progress) -> None:
        async def work(tx: object) -> int:
            before = progress.published
            progress.failures.clear()
            rows = await self._database.query(
                tx, self._consumer.sql.unsent_next, self._consumer.name, LARGEST_TAKE,
                interval(older_than))
            await self._publish_rows(rows, progress, float("inf"), tx)
            return progress.published - before

        while await self._database.run(work):
            pass
