"""Moves a letter that was parked without an id to the id that find_id now gives it."""
from functools import partial

from ..database.transactions import Transactions
from ..messages import headers
from ..messages.envelope import to_message
from ..messages.types import Result
from .finders import Finders
from .letter_store import Letter, LetterStore
from .tries import Tries


class Substitutes:
    def __init__(self, finders: Finders, transactions: Transactions, letters: LetterStore,
                 tries: Tries) -> None:
        self._finders = finders
        self._transactions = transactions
        self._letters = letters
        self._tries = tries

    async def move_to_real_id(self, letter: Letter, waits_until: float) -> Result | None:
        """Returns None if it has none. After a crash halfway, the next try finds it stored."""
        fields = headers.decode(letter.headers)
        own_id = fields.get(headers.NO_ID) if isinstance(fields, dict) else None
        # Without the note, a substitute may stand for work that has been committed.
        if letter.body is None or not isinstance(own_id, str):
            return None
        envelope = self._finders.envelope_of(
            to_message(own_id or None, letter.body, letter.headers))
        if not envelope.has_id():
            return None
        envelope.waits_until = waits_until
        persist = partial(self._transactions.persist, until=waits_until)
        result: Result | None
        if envelope.problem:
            result = await self._tries.fail(envelope, envelope.problem)
        else:
            result = await persist(partial(self._letters.receive, envelope))
        if result:
            await persist(partial(self._letters.close, letter.message_id))
        return result
