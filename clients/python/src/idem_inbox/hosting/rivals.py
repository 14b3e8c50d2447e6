"""Notices two runners in this process that share a consumer's letters, but not its handler."""
from typing import NamedTuple


class Entry(NamedTuple):
    address: object  # of the consumer and its inbox
    handler: object


_started: dict[object, Entry] = {}


def add(runner: object, entry: Entry) -> bool:
    """Returns whether the runner has a rival."""
    _started[runner] = entry
    return any(other.address == entry.address and other.handler != entry.handler
               for other in list(_started.values()))


def remove(runner: object) -> None:
    _started.pop(runner, None)
