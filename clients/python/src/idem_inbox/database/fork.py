"""Notices connections that a process has inherited through a fork.

Processes that share a connection mix their transactions, so that a claim can commit without its
work. Drivers do not say who opened a connection, so this misses an ORM's own connections, and an
inbox that is created after the fork.
"""
import os
from weakref import WeakSet


class ForkWatch:
    def __init__(self, database: object) -> None:
        self._database = database
        self.connected_pid: int | None = None
        self.note_if_open(os.getpid())  # a server written in C may fork without running hooks
        _watches.add(self)

    @property
    def has_inherited(self) -> bool:
        return self.connected_pid not in (None, os.getpid())

    def note_if_open(self, pid: int) -> None:
        if getattr(self._database, "closed", None) is False:
            self.connected_pid = pid


def _note_inherited() -> None:
    for watch in _watches:
        watch.note_if_open(os.getppid())


_watches: WeakSet[ForkWatch] = WeakSet()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_note_inherited)
