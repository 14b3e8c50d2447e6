"""Tells send() and act() that a runner's handler has called them."""
from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import dataclass, field

# An outgoing message as it is stored: its id, destination, body and headers.
Sent = tuple[str, str, bytes | None, str | None]


@dataclass(slots=True)
class Handling:
    """One call of a handler, and so one transaction."""

    consumer: str
    message_id: str
    warn_of_act: Callable[[], None]
    send: Callable[..., object]
    sent: list[Sent] | None  # collected only for try_once()
    sends_by_effect: dict[str, int] = field(default_factory=dict)
    has_ended: bool = False


current: ContextVar[Handling | None] = ContextVar("idem_inbox.handling", default=None)


def running_handler() -> Handling | None:
    """A task that a handler has started keeps its context, even after the handler has ended."""
    handling = current.get()
    return None if handling is None or handling.has_ended else handling
