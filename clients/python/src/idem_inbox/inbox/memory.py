"""What this process remembers between calls. Forgetting any of it only delays a decision.

It is shared by all inboxes, because programs often make one for each task.
"""
import threading
import time
from dataclasses import dataclass

MOST_TROUBLES = 10_000

Key = tuple[str, str]  # the consumer and the message id


@dataclass
class Trouble:
    """A message that has failed and is expected back from the broker."""

    transient_since: float | None = None
    retries: int = 0
    postponements: int = 0  # of a side effect, by RetryLater
    error: Exception | None = None  # of a side effect, if it counts as a failure

    def is_recent(self, seconds: float) -> bool:
        """Whether the first transient error, which may be this one, is younger than that."""
        now = time.monotonic()
        if self.transient_since is None:
            self.transient_since = now
        return now - self.transient_since < seconds


troubles: dict[Key, Trouble] = {}
_lock = threading.Lock()


def trouble(key: Key) -> Trouble:
    with _lock:
        found = troubles.setdefault(key, Trouble())
        if len(troubles) > MOST_TROUBLES:
            del troubles[next(iter(troubles))]
        return found


def forget_trouble(key: Key) -> None:
    with _lock:
        troubles.pop(key, None)
