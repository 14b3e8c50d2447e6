"""Takes the letters that are due and tries them, for a runner and for an Inbox."""
import math
from collections.abc import Awaitable, Callable

from ..messages.envelope import Envelope, to_message
from ..messages.events import CauseLog, Event
from ..messages.types import Message, Result, bytes_of
from .letter_store import Letter, LetterStore

BUSY_SECONDS = 1  # until the next try of a letter that is held, or that another process is trying
# After so many tries in a row that never ended, the inbox parks a letter as it is taken again.
MOST_UNREPORTED_TRIES = 4


class Retries:
    """An Inbox calls run_pass() directly. RetryLoop schedules it, and moves the tries into slots.

    lease: the seconds after which a try that has not ended may have killed its process.
    attempt: claims a letter and calls the handler, and stores a failure.
    observed: encloses a try in the application's hook.
    """

    def __init__(self, letters: LetterStore, log: CauseLog, lease: float,
                 attempt: Callable[[Envelope], Awaitable[Result]],
                 observed: Callable[[Message, Awaitable[Result]], Awaitable[Result]]) -> None:
        self._letters = letters
        self._log = log
        self._lease = lease
        self._attempt = attempt
        self._observed = observed

    async def run_pass(self, count: int, may_risk: bool, last_begin: float = math.inf) -> bool:
        """Returns whether it has found any. may_risk: take one that may have killed a process."""
        letters = await self._take(count, may_risk)
        for letter in letters:
            await self._start(letter, last_begin)
        return bool(letters)

    async def _take(self, count: int, may_risk: bool) -> list[Letter]:
        return await self._letters.take(count, self._lease, int(may_risk))

    async def _start(self, letter: Letter, last_begin: float) -> None:
        await self._try(letter, last_begin)

    async def _try(self, letter: Letter, last_begin: float) -> Result:
        message = to_message(letter.message_id, letter.body, letter.headers)
        if not letter.was_reported:  # logged first, because the process may not survive the try
            self._log.announce(Event.SUSPECTED_OF_CRASH, message)
            if letter.is_last or letter.failures >= MOST_UNREPORTED_TRIES:
                self._log.announce(Event.MAY_BE_PARKED, message)
        envelope = Envelope(message, bytes_of(message.body) or b"", letter.headers,
                            letter.failures + 1, is_letter=True, is_last=letter.is_last,
                            key=letter.key or None, waits_until=last_begin)
        retry = self._park_again if letter.body is None or letter.is_substitute else self._retry
        return await self._observed(message, retry(letter, envelope))

    async def _retry(self, letter: Letter, envelope: Envelope) -> Result:
        result = await self._attempt(envelope)
        if result.outcome == "busy":
            await self._letters.postpone(letter.message_id, BUSY_SECONDS)
        return result

    async def _park_again(self, letter: Letter, envelope: Envelope) -> Result:
        return await self._letters.parking.park_again(envelope.message, letter.reason)
