"""Takes the letters that are due, and tries each in a slot."""
import time
from functools import partial

from ..database.parking import can_be_retried
from ..messages.envelope import Envelope, to_message
from ..messages.errors import RunnerStopped
from ..messages.events import CauseLog, Event
from ..messages.types import Message, Result, bytes_of
from ..runtime.interface import Runtime
from .activities import Activities
from .letter_store import Letter, LetterStore
from .observer import Observer
from .slots import Slots
from .tries import Tries

# A letter whose process died may kill the next one too. So a new runner first gives the broker's
# redeliveries this long to be stored; each crash before that costs them one of their deliveries.
HEAD_START_SECONDS = 3


class RetryLoop:
    def __init__(self, runtime: Runtime, slots: Slots, letters: LetterStore, tries: Tries,
                 activities: Activities, observer: Observer, log: CauseLog) -> None:
        self._slots = slots
        self._letters = letters
        self._tries = tries
        self._activities = activities
        self._observer = observer
        self._log = log
        self._woken = runtime.signal()
        self._runs_unreported = False

    def wake(self) -> None:
        self._woken.set()

    async def run(self, poll_seconds: float) -> None:
        """Ends when the slots are closed."""
        head_start_ends = time.monotonic() + HEAD_START_SECONDS
        while count := await self._slots.reserve():
            started = 0
            with self._log.catching(Event.WAITING_FOR_DATABASE):
                # One at a time, so that a crash does not take the same neighbors with it again.
                may_risk = not self._runs_unreported and time.monotonic() >= head_start_ends
                for letter in await self._letters.take(count, most_unreported=int(may_risk)):
                    if not letter.was_reported:
                        self._runs_unreported = True
                    self._activities.spawn(partial(self._run_in_slot, letter))
                    started += 1
            self._slots.end_take(count - started)
            if not started:
                await self._woken.wait(poll_seconds)

    async def _run_in_slot(self, letter: Letter) -> None:
        try:
            with self._log.catching(Event.RETRYING_FAILED):
                message = to_message(letter.message_id, letter.body, letter.headers, letter.payload)
                await self._observer.enclose("retry", message, self._retry(letter, message))
        finally:
            self._slots.release(was_for_letter=True)
            if not letter.was_reported:
                self._runs_unreported = False
                self.wake()

    async def _retry(self, letter: Letter, message: Message) -> Result:
        if not can_be_retried(letter.message_id, letter.body, letter.payload):
            [result] = await self._letters.parking.park_again(message, letter.reason)
            self._log.report(Event.PARKED_AGAIN, result.error, message)
            return result
        try:
            return await self._tries.run(Envelope(
                message, bytes_of(message.body) or b"", letter.headers, letter.failures + 1,
                is_letter=True, is_last=letter.is_last))
        except RunnerStopped:  # no crash, so the next runner need not wait for the lease
            await self._letters.postpone(letter.message_id, 0)
            raise
