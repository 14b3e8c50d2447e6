"""Asks the database whether anything is left for run_due(). An empty take does not prove that."""
from ..database.consumer import Consumer
from ..database.statements import interval
from ..database.transactions import Transactions
from ..messages.events import CauseLog, Event
from .destinations import Destinations


class DueCheck:
    """older_than: as for the dispatcher's takes."""

    def __init__(self, consumer: Consumer, transactions: Transactions, destinations: Destinations,
                 older_than: float, log: CauseLog) -> None:
        self._consumer = consumer
        self._transactions = transactions
        self._destinations = destinations
        self._older_than = interval(older_than)
        self._log = log

    async def has_due(self, with_letters: bool) -> bool | None:
        """Returns None if the database is unavailable."""
        with self._log.catching(Event.WAITING_FOR_DATABASE):
            [[answer]] = await self._transactions.run_read_committed(
                lambda tx: self._transactions.query(
                    tx, self._consumer.sql.has_due, self._consumer.name, with_letters,
                    self._older_than, list(self._destinations.effects.by_name),
                    self._destinations.publish is not None))
            return bool(answer)
        return None
