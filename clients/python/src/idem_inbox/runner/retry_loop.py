"""Schedules a runner's passes over the letters that are due, and gives each try a slot."""
import math
import time
from collections.abc import Callable
from functools import partial

from ..database.transactions import Transactions
from ..messages import tracing
from ..messages.envelope import Envelope
from ..messages.errors import UNAVAILABLE, DatabaseUnavailable, RunnerStopped, sqlstate
from ..messages.events import CauseLog, Event
from ..messages.types import Result
from ..order.catch_up import CatchUp
from ..order.lanes import UNKEYED
from ..order.pacing import Pacing
from ..runtime.deadlines import Deadlines
from ..runtime.interface import Activities, Runtime
from .letter_store import Letter, LetterStore
from .retries import Retries
from .slots import Slots
from .substitutes import Substitutes
from .topics import Topics
from .tries import Tries

# A letter whose process died may kill the next one too. So a new runner first gives the broker's
# redeliveries this long to be stored; each crash before that costs them one of their deliveries.
HEAD_START_SECONDS = 3
# A take may end this much too late for its letters. It comes out of run_due()'s last seconds.
TAKE_SECONDS = 1


class RetryLoop(Retries):
    def __init__(self, runtime: Runtime, transactions: Transactions, slots: Slots,
                 letters: LetterStore, tries: Tries, catch_up: CatchUp, pacing: Pacing,
                 substitutes: Substitutes, topics: Topics, activities: Activities,
                 deadlines: Deadlines, longest_try: Callable[[], float], log: CauseLog) -> None:
        super().__init__(letters, log, transactions.lease, tries.run,
                         partial(tries.observed, "retry"))
        self._transactions = transactions
        self._slots = slots
        self._catch_up = catch_up
        self._pacing = pacing
        self._substitutes = substitutes
        self._topics = topics
        self._tries = tries
        self._activities = activities
        self._deadlines = deadlines
        self.longest_work = longest_try
        self._woken = runtime.signal()
        self._running: set[int] = set()  # by id(), since a letter can be taken again meanwhile
        self._runs_unreported = False
        self.drained_at = self.taken_at = -math.inf

    def wake(self) -> None:
        self._woken.set()

    async def run(self, poll_seconds: float) -> None:
        """Ends when the slots are closed, or when the time is up and its letters are done."""
        head_start = HEAD_START_SECONDS if self._deadlines.is_polling else 0  # there is no broker
        head_start_ends = time.monotonic() + head_start
        while self._running or self._has_time():
            has_taken = False
            if self._has_time():
                if not (count := await self._slots.reserve()):
                    return
                # One at a time, so that a crash does not take the same neighbors with it again.
                may_risk = time.monotonic() >= head_start_ends and not self._runs_unreported
                last_begin = self._deadlines.latest() - self.longest_work() + TAKE_SECONDS
                has_taken = await self.run_pass(count, may_risk, last_begin)
            if not has_taken:
                await self._woken.wait(poll_seconds)

    def _has_time(self) -> bool:
        return self._deadlines.allow(self.longest_work())

    async def _take(self, count: int, may_risk: bool) -> list[Letter]:
        """Frees the reserved slots that it cannot fill."""
        letters = await self._poll(count, may_risk) if self._has_time() else []
        self._slots.end_take(count - len(letters))
        self._running.update(map(id, letters))
        if not all(letter.was_reported for letter in letters):
            self._runs_unreported = True
        return sorted(letters, key=lambda letter: letter.is_substitute)

    async def _start(self, letter: Letter, last_begin: float) -> None:
        if letter.is_substitute:  # last and one after another, so that they keep their order
            await self._run_in_slot(letter, last_begin)
        else:
            self._activities.spawn(partial(self._run_in_slot, letter, last_begin))

    async def _poll(self, count: int, may_risk: bool) -> list[Letter]:
        began, was_idle = time.monotonic(), not self._running
        self._catch_up.begin_take()
        with self._log.catching(Event.WAITING_FOR_DATABASE):
            try:
                with self._transactions.outages.polling(self), tracing.unsampled():
                    letters = await super()._take(count, may_risk)
            except Exception as error:
                if sqlstate(error) in UNAVAILABLE:  # claims may still work
                    self._catch_up.give_up(UNKEYED)
                raise
            self._catch_up.end_take((each.key for each in letters), is_short=len(letters) < count)
            if letters:
                self.taken_at = began
            elif was_idle:
                self.drained_at = began
            return letters
        return []

    async def _run_in_slot(self, letter: Letter, last_begin: float) -> None:
        succeeded = False
        end_try = self._pacing.begin_try(letter.key, letter.message_id) if letter.key else None
        try:
            with self._log.catching(Event.RETRYING_FAILED):
                if time.monotonic() > last_begin:  # the take was slow
                    await self._give_back(letter)
                    return
                succeeded = (await self._try(letter, last_begin)).verdict == "ack"
        finally:
            if end_try:
                end_try(succeeded)
            self._catch_up.note_tried(letter.key, succeeded, letter.is_untried_redelivery)
            self._slots.release(was_for_letter=True)
            if not letter.was_reported:
                self._runs_unreported = False
            self._running.discard(id(letter))
            # Another letter may have waited for it, or a call of run_due().
            if succeeded or not letter.was_reported or not self._deadlines.is_polling:
                self.wake()

    async def _give_back(self, letter: Letter) -> None:
        """Makes it due again. The take has used up a try's number, but is no crash."""
        with self._transactions.outages.polling(self):
            await self._letters.postpone(letter.message_id, 0)

    async def _retry(self, letter: Letter, envelope: Envelope) -> Result:
        try:
            if refusal := self._topics.refusal_of(envelope.message):
                return await self._tries.fail(envelope, refusal)
            return await super()._retry(letter, envelope)
        except (RunnerStopped, DatabaseUnavailable):  # the next runner need not wait for the lease
            await self._give_back(letter)
            raise

    async def _park_again(self, letter: Letter, envelope: Envelope) -> Result:
        if moved := await self._substitutes.move_to_real_id(letter, envelope.waits_until):
            return moved
        result = await super()._park_again(letter, envelope)
        self._log.report(Event.PARKED_AGAIN, result.error, envelope.message)
        return result
