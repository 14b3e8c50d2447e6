"""Tells send() and act() that a handler has called them."""
from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import dataclass, field

from .errors import ENDED, TransactionEnded, follows_end

# An outgoing message as it is stored: its id, destination, body and headers.
Sent = tuple[str, str, bytes | None, str | None]


@dataclass(slots=True)
class HandlerCall:
    """Encloses one call of a runner's or an Inbox's handler.

    It raises TransactionEnded if the handler has gone on after the end of its transaction, because
    a retry would repeat what it has written since.
    """

    consumer: str
    message_id: str
    has_ended: bool = field(default=False, kw_only=True)
    # The error of a send that shows that the transaction has ended. The handler may swallow it.
    late_send: Exception | None = field(default=None, kw_only=True)
    # The consumer and id of each act() that has performed its side effect or found it done.
    acts: set[tuple[str, str]] = field(default_factory=set, kw_only=True)

    def __enter__(self) -> None:
        pass

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        self.has_ended = True
        if (cause := error or self.late_send) and follows_end(cause):
            raise TransactionEnded(ENDED) from cause


@dataclass(slots=True)
class Handling(HandlerCall):
    """One under a runner."""

    send: Callable[..., object]
    sent: list[Sent] | None  # collected only for try_once()
    sends_by_effect: dict[str, int] = field(default_factory=dict)


current: ContextVar[Handling | None] = ContextVar("idem_inbox.handling", default=None)
in_own_loop: ContextVar[HandlerCall | None] = ContextVar("idem_inbox.own_loop", default=None)


def running_handler() -> Handling | None:
    """A task that a handler has started keeps its context, even after the handler has ended."""
    handling = current.get()
    return None if handling is None or handling.has_ended else handling


def any_running_handler() -> HandlerCall | None:
    call = in_own_loop.get()
    return running_handler() if call is None or call.has_ended else call
