"""What a probe sees of a runner or a relay, and of its sources."""
from dataclasses import dataclass
from typing import Literal

from ..messages.error_text import describe
from ..messages.events import CauseLog, Event


@dataclass(frozen=True)
class Status:
    """What status() returns. detail says why the state is not "ready", if that is known."""

    state: Literal["starting", "ready", "waiting_for_database", "waiting_for_broker", "stuck",
                   "stopped"]
    detail: str | None = None


class Sources:
    def __init__(self, log: CauseLog) -> None:
        self._log = log
        self._not_ready: dict[str, str | None] = {}  # the error is None until one has failed

    def note_waiting(self, name: str) -> None:
        self._not_ready.setdefault(name, None)

    def note_error(self, name: str, error: Exception) -> None:
        self._not_ready[name] = describe(error)
        self._log.report(Event.WAITING_FOR_BROKER, error)

    def note_ready(self, name: str) -> None:
        if self._not_ready.pop(name, None):
            self._log.announce(Event.BROKER_RECOVERED)

    def reason(self) -> str:
        """It is empty if all are ready."""
        return "; ".join((f"{name}: " if name else "") + (error or "not yet connected")
                         for name, error in self._not_ready.copy().items())
