"""What a probe sees of a runner or a relay, and of its sources."""
from dataclasses import dataclass
from typing import Literal

from ..messages.error_text import describe
from ..messages.events import CauseLog, Event


@dataclass(frozen=True)
class Status:
    """What status() returns. detail says what is wrong, if that is known."""

    state: Literal["starting", "ready", "waiting_for_database", "waiting_for_broker", "stuck",
                   "stopped"]
    detail: str | None = None


class Sources:
    def __init__(self, log: CauseLog) -> None:
        self._log = log
        self._not_ready: dict[str, str | None] = {}  # the error is None until one has failed
        self._details: dict[str, str] = {}

    def note_waiting(self, name: str) -> None:
        self._not_ready.setdefault(name, None)

    def note_error(self, name: str, error: Exception) -> None:
        self._not_ready[name] = describe(error)
        self._log.report(Event.WAITING_FOR_BROKER, error)

    def note_ready(self, name: str, detail: str = "") -> None:
        self._details[name] = detail
        if self._not_ready.pop(name, None):
            self._log.announce(Event.BROKER_RECOVERED)

    def detail(self) -> str | None:
        """What is wrong with the sources that are ready."""
        return "; ".join(filter(None, self._details.copy().values())) or None

    def reason(self) -> str:
        """It is empty if all are ready."""
        return "; ".join((f"{name}: " if name else "") + (error or "not yet connected")
                         for name, error in self._not_ready.copy().items())
