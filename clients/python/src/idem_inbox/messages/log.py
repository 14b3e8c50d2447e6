"""Tells the operator what became of a message."""
import logging
import threading
import time
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from .error_text import describe
from .errors import RunnerStopped, sqlstate
from .types import Message, Position, Result, label_of

log = logging.getLogger("idem_inbox")

MISSING = ("42883", "3F000", "42704")  # a function, a schema, a type
REPEAT_SECONDS = 60
MOST_CAUSES = 100


def remedy(error: Exception) -> str:
    """The server's own hint is part of the error's text, but it knows none for a missing inbox."""
    state, text = sqlstate(error), str(error)
    if state in MISSING and "idem_" in text and "does not exist" in text:
        return ". Install the inbox, or pass its schema as schema=..."
    if state == "42501" and "idem_" in text:
        return ". Run idem_grant() for this role. On Citus, connect to the coordinator."
    return ""


def log_result(consumer: str, message: Message | Position, result: Result) -> None:
    error = result.error
    log.log(logging.WARNING if result.verdict == "retry" else logging.ERROR,
            "consumer %a, message %.200a: %s (%s)%s", consumer, label_of(message), result.verdict,
            describe(error) if error else result.outcome, remedy(error) if error else "",
            exc_info=error)


@dataclass
class Cause:
    level: int
    logged_at: float
    repeats: int = 0
    latest: str = ""


class CauseLog:
    """Logs a cause once, and then how often it has recurred, at most once a minute.

    An error's text often names the message, so causes differ by where they are raised instead.
    """

    def __init__(self, consumer: str) -> None:
        self._consumer = consumer
        self._lock = threading.Lock()
        self._causes: dict[object, Cause] = {}

    def report(self, event: str, error: Exception | None, message: Message | None = None,
               level: int = logging.WARNING) -> None:
        text = event if message is None else f"message {label_of(message)!a:.200} {event}"
        key: object = event
        if error:
            text += f" ({describe(error)}){remedy(error)}"
            frames = traceback.walk_tb(error.__traceback__)
            origin = [(frame.f_code, line) for frame, line in frames][-1:]
            key = (event, type(error), sqlstate(error), *origin)
        with self._lock:
            if key not in self._causes and len(self._causes) >= MOST_CAUSES:
                key = "all others"
            if cause := self._causes.get(key):
                cause.repeats += 1
                cause.latest = text
                return
            self._causes[key] = Cause(level, time.monotonic())
        log.log(level, "consumer %a: %s", self._consumer, text, exc_info=error)

    @contextmanager
    def catching(self, event: str) -> Iterator[None]:
        try:
            yield
        except RunnerStopped:
            pass
        except Exception as error:
            self.report(event, error)

    def flush(self, everything: bool = False) -> None:
        """Logs the counts that are due, and forgets the causes that have ceased."""
        now, due = time.monotonic(), []
        with self._lock:
            for key, cause in list(self._causes.items()):
                if everything or now >= cause.logged_at + REPEAT_SECONDS:
                    del self._causes[key]
                    if cause.repeats:
                        due.append(cause)
                        self._causes[key] = Cause(cause.level, now)
        for cause in due:
            log.log(cause.level, "consumer %a: %d more like this: %s", self._consumer,
                    cause.repeats, cause.latest)
