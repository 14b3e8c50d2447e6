"""Remembers what this process's sweeps failed to publish. Forgetting it only delays a message."""
import threading

MOST_UNPUBLISHED = 1_000

_unpublished: dict[tuple[str, str], None] = {}
_lock = threading.Lock()


def note(consumer: str, message_id: str) -> None:
    with _lock:
        _unpublished[consumer, message_id] = None
        if len(_unpublished) > MOST_UNPUBLISHED:
            del _unpublished[next(iter(_unpublished))]


def take(consumer: str) -> list[str]:
    with _lock:
        keys = [key for key in _unpublished if key[0] == consumer]
        for key in keys:
            del _unpublished[key]
        return [message_id for _, message_id in keys]
