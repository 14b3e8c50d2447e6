"""Takes the letters that are due, and tries each in a slot."""
import time
from functools import partial

from ..database.parking import SUBSTITUTE, can_be_retried
from ..messages.envelope import Envelope, to_message
from ..messages.errors import UNAVAILABLE, RunnerStopped, sqlstate
from ..messages.events import CauseLog, Event
from ..messages.types import Message, Result, bytes_of
from ..order.catch_up import CatchUp
from ..order.lanes import UNKEYED
from ..order.pacing import Pacing
from ..runtime.interface import Activities, Runtime
from .letter_store import Letter, LetterStore
from .slots import Slots
from .substitutes import Substitutes
from .tries import Tries

# A letter whose process died may kill the next one too. So a new runner first gives the broker's
# redeliveries this long to be stored; each crash before that costs them one of their deliveries.
HEAD_START_SECONDS = 3


class RetryLoop:
    def __init__(self, runtime: Runtime, slots: Slots, letters: LetterStore, tries: Tries,
                 catch_up: CatchUp, pacing: Pacing, substitutes: Substitutes,
                 activities: Activities, log: CauseLog) -> None:
        self._slots = slots
        self._letters = letters
        self._tries = tries
        self._catch_up = catch_up
        self._pacing = pacing
        self._substitutes = substitutes
        self._activities = activities
        self._log = log
        self._woken = runtime.signal()
        self._runs_unreported = False

    def wake(self) -> None:
        self._woken.set()

    async def run(self, poll_seconds: float) -> None:
        """Ends when the slots are closed."""
        head_start_ends = time.monotonic() + HEAD_START_SECONDS
        while count := await self._slots.reserve():
            # One at a time, so that a crash does not take the same neighbors with it again.
            may_risk = not self._runs_unreported and time.monotonic() >= head_start_ends
            letters, substitutes = await self._take(count, most_unreported=int(may_risk)), []
            self._slots.end_take(count - len(letters))
            for letter in letters:
                if not letter.was_reported:
                    self._runs_unreported = True
                if letter.message_id.startswith(SUBSTITUTE):
                    substitutes.append(letter)
                else:
                    self._activities.spawn(partial(self._run_in_slot, letter))
            for letter in substitutes:  # one after another, so that they keep their order
                await self._run_in_slot(letter)
            if not letters:
                await self._woken.wait(poll_seconds)

    async def _take(self, count: int, most_unreported: int) -> list[Letter]:
        self._catch_up.begin_take()
        with self._log.catching(Event.WAITING_FOR_DATABASE):
            try:
                letters = await self._letters.take(count, most_unreported)
            except Exception as error:
                if sqlstate(error) in UNAVAILABLE:  # claims may still work
                    self._catch_up.give_up(UNKEYED)
                raise
            self._catch_up.end_take((each.key for each in letters), is_short=len(letters) < count)
            return letters
        return []

    async def _run_in_slot(self, letter: Letter) -> None:
        succeeded = False
        end_try = self._pacing.begin_try(letter.key, letter.message_id) if letter.key else None
        try:
            with self._log.catching(Event.RETRYING_FAILED):
                message = to_message(letter.message_id, letter.body, letter.headers, letter.payload)
                retry = self._retry(letter, message)
                succeeded = (await self._tries.observed("retry", message, retry)).verdict == "ack"
        finally:
            if end_try:
                end_try(succeeded)
            self._catch_up.note_tried(letter.key, succeeded, letter.is_untried_redelivery)
            self._slots.release(was_for_letter=True)
            if not letter.was_reported:
                self._runs_unreported = False
            if succeeded or not letter.was_reported:  # another letter may have waited for it
                self.wake()

    async def _retry(self, letter: Letter, message: Message) -> Result:
        if not can_be_retried(letter.message_id, letter.body, letter.payload):
            if moved := await self._substitutes.move_to_real_id(letter):
                return moved
            [result] = await self._letters.parking.park_again(message, letter.reason)
            self._log.report(Event.PARKED_AGAIN, result.error, message)
            return result
        try:
            return await self._tries.run(Envelope(
                message, bytes_of(message.body) or b"", letter.headers, letter.failures + 1,
                is_letter=True, is_last=letter.is_last, key=letter.key or None))
        except RunnerStopped:  # no crash, so the next runner need not wait for the lease
            await self._letters.postpone(letter.message_id, 0)
            raise
