"""Decides whether a failed message is being retried, is stuck, or has an unknown outcome.

Every page asks here, for incoming and outgoing messages. A message is stuck if it is due, and
something of the same consumer and direction has been due for ten minutes. That needs only what a
monitor can read, so both roles get the same answer.
"""
from datetime import datetime, timedelta
from functools import cached_property

from flask import g

from . import _unknown
from ._database import Database, Row
from ._unknown import UnknownEffect

# After so long, idem_health() and the background worker also conclude that nothing tries it.
OVERDUE_AFTER = timedelta(minutes=10)

LATE_RETRY_LOOPS = """
    SELECT DISTINCT consumer FROM idem_attention
    WHERE entry = 'letter' AND state = 'retrying' AND due_at < %(overdue)s"""
LATE_RELAYS = "SELECT consumer FROM idem_backlog WHERE unsent_due_at < %(overdue)s"


class States:
    """An entry is "letter" or "unsent", as in idem_causes."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._overdue = database.now - OVERDUE_AFTER
        self._late: dict[str, set[str]] = {}

    def _is_late(self, consumer: str, entry: str) -> bool:
        if entry not in self._late:
            query = LATE_RETRY_LOOPS if entry == "letter" else LATE_RELAYS
            self._late[entry] = {
                row.consumer for row in self._database.rows(query, overdue=self._overdue)}
        return consumer in self._late[entry]

    def count_stuck(self, consumer: str, entry: str, due: int) -> int:
        """How many of some messages that are due are stuck."""
        return due if due and self._is_late(consumer, entry) else 0

    def is_stuck(self, consumer: str, entry: str, due_at: datetime | None) -> bool:
        is_due = due_at is not None and due_at <= self._database.now
        return self.count_stuck(consumer, entry, int(is_due)) > 0

    def divide(self, group: Row, unknown: list[Row]) -> None:
        """Divides a row like those of idem_causes into unknown, parked, stuck and retrying.

        `unknown` has its messages that belong to effects with an unknown outcome.
        """
        group.unknown = min(len(unknown), group.messages)
        group.parked = max(group.parked - sum(row.is_parked for row in unknown), 0)
        group.due = max(group.due - sum(row.is_due for row in unknown), 0)
        group.stuck = self.count_stuck(group.consumer, group.entry, group.due)
        group.retrying = max(group.messages - group.unknown - group.parked - group.stuck, 0)

    @cached_property
    def _effects(self) -> list[UnknownEffect]:
        return _unknown.find(self._database, None)

    @cached_property
    def _senders(self) -> set[tuple[str, str, str]]:
        """The consumer, id and cause of each message that has sent one of those effects."""
        return {(row.consumer, row.message_id, row.cause)
                for row in _unknown.failed_messages(self._effects)}

    def may_be_effect(self, consumer: str, entry: str) -> bool:
        """A monitor cannot tell which outgoing messages are effects with an unknown outcome."""
        return (entry == "unsent" and not self._database.reads_contents
                and any(effect.consumer == consumer for effect in self._effects))

    def of(self, consumer: str, entry: str, message: Row) -> str:
        """The state to show for a row with a message_id, a state, a due_at and a cause."""
        if message.state != "retrying":
            return str(message.state)
        if self.may_be_effect(consumer, entry):
            return "failed"
        if entry == "unsent" and (consumer, message.message_id, message.cause) in self._senders:
            return "unknown outcome"
        return "stuck" if self.is_stuck(consumer, entry, message.due_at) else "retrying"


def states() -> States:
    """Those of this request. Templates can call it too."""
    if "states" not in g:
        g.states = States(g.database)
    found: States = g.states
    return found
