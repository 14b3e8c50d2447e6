"""try_once(): one transaction in the caller's thread or task, whose error reaches the caller."""
from dataclasses import dataclass
from functools import partial

from ..database.confirmation import require_claim
from ..database.conflicts import repeat_conflicts
from ..database.consumer import Consumer
from ..database.driver import Driver, Loan
from ..database.installation import INBOXES, choose_inbox
from ..database.scope import query_in_claim_scope
from ..database.time_limits import Job
from ..messages import tracing
from ..messages.envelope import Envelope
from ..messages.errors import InvalidMessage, classify
from ..messages.handling import Sent
from ..messages.types import Outgoing, key_of
from ..outbox.stored_form import to_outgoing
from .handler import Handler


@dataclass(frozen=True)
class TryResult:
    """What try_once() returns: the claim's outcome, and the messages that the handler sent."""

    outcome: str
    sent: list[Outgoing]


class SingleTry:
    def __init__(self, driver: Driver, consumer: Consumer, handler: Handler,
                 envelope: Envelope) -> None:
        self._driver = driver
        self._consumer = consumer
        self._handler = handler
        self._envelope = envelope
        self._has_claimed = False

    async def run(self) -> TryResult:
        if self._envelope.problem:
            raise self._envelope.problem
        if not self._envelope.has_id():
            raise InvalidMessage("the message has no valid id; give it one, or set find_id")
        with tracing.consumer_span(self._consumer.name, self._envelope):
            try:
                return await self._commit(as_bytes=False)
            except Exception as error:
                if self._has_claimed or classify(error) != "invalid":
                    raise
            return await self._commit(as_bytes=True)  # the body may not be JSON

    async def _commit(self, as_bytes: bool) -> TryResult:
        late: list[Exception] = []
        result = await repeat_conflicts(self._driver.runtime, lambda: self._driver.transact_here(
            partial(self._claim_and_handle, as_bytes), late))
        if late:
            raise late[0]
        return result

    async def _claim_and_handle(self, as_bytes: bool, loan: Loan) -> TryResult:
        consumer, query = self._consumer, partial(self._driver.query, loan.tx)
        # A runner's time limits are left out: they would outlast a savepoint in Django's TestCase.
        await self._driver.begin(loan, "SELECT ''")
        consumer.use_schema(choose_inbox(await query(INBOXES, []), consumer.schema).schema)
        sql, message = consumer.bytes_sql if as_bytes else consumer.sql, self._envelope.open()
        [[outcome]] = await query(sql.claim, key_of(message), consumer.name, sql.content(message),
                                  None)
        sent: list[Sent] = []
        if outcome == "claimed":
            self._has_claimed = True
            await self._handler.call(Job(), loan.tx, message, sent)
            require_claim(await query_in_claim_scope(query, consumer.name, None, sql.finish))
        return TryResult(outcome, [to_outgoing(*each) for each in sent])
