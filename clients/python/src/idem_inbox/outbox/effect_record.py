"""The two-phase record of one outgoing message's effect, and this process's attempt at it."""
import time

from ..database.consumer import Consumer
from ..database.statements import interval
from ..database.transactions import Transactions
from ..messages.errors import RetryLater, is_fatal, sqlstate
from ..messages.types import Outgoing

TAKEN_AWAY = ("55000", "P0002")  # the attempt is outdated, or the record is gone
MOST_SLOW_RENEWALS = 3


class EffectRecord:
    def __init__(self, consumer: Consumer, transactions: Transactions, outgoing: Outgoing,
                 lease: float) -> None:
        self.id = f"effect:{outgoing.idempotency_key}"
        self.outgoing = outgoing
        self.lease = lease
        self._key = (self.id, consumer.name)
        self._sql = consumer.sql
        self._transactions = transactions
        self._attempt: int | None = None
        self._leased_at = time.monotonic()  # no later than the lease began

    async def begin(self) -> str:
        [[outcome, self._attempt]] = await self._transactions.statement(
            self._sql.begin, *self._key, None, interval(self.lease), None)
        return str(outcome)

    async def take_over(self) -> bool:
        """Returns False if another process was faster."""
        [[self._attempt]] = await self._transactions.statement(
            self._sql.takeover, *self._key, interval(self.lease))
        return self._attempt is not None

    async def extend(self, seconds: float) -> None:
        """Raises unless the record still belongs to this attempt."""
        asked_at = time.monotonic()
        await self._transactions.statement(self._sql.extend, *self._key, interval(seconds),
                                           self._attempt)
        self._leased_at = asked_at

    async def require_fresh_lease(self) -> None:
        """A lease runs from its statement, so a slow commit may have used most of it up."""
        for _ in range(MOST_SLOW_RENEWALS):
            if time.monotonic() < self._leased_at + self.lease / 3:
                return
            try:
                await self.extend(self.lease)
            except Exception as error:
                raise RetryLater("the effect was not begun, because its lease was lost") from error
        raise RetryLater("the effect was not begun, because commits are too slow for its lease")

    async def abandon(self) -> None:
        await self._settle(self._sql.abandon)

    async def complete(self) -> bool:
        """Deletes the outgoing message too. Returns False if the record has been taken away."""
        return await self._settle(self._sql.complete_effect, self.outgoing.id)

    async def _settle(self, sql: str, *values: object) -> bool:
        """Only this process knows the result, so it waits for an outage to end."""
        async def attempt() -> bool:
            try:
                await self._transactions.statement(sql, *self._key, self._attempt, *values)
            except Exception as error:
                if sqlstate(error) not in TAKEN_AWAY or is_fatal(error):
                    raise
                return False
            return True

        return await self._transactions.persist(attempt, through_grace=True)
