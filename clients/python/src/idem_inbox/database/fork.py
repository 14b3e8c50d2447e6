"""Notices connections that a process has inherited through a fork.

Processes that share a connection mix their transactions, so that a claim can commit without its
work. Drivers do not say who opened a connection, so this misses one that the package has neither
used nor seen open before the fork.
"""
import os
from weakref import WeakKeyDictionary, WeakSet

from ..messages.errors import UsageError

_users: WeakKeyDictionary[object, int] = WeakKeyDictionary()  # the process of each connection


def refuse_inherited(connection: object) -> None:
    """Call it with the driver's own connection, before each transaction."""
    pid = os.getpid()
    if _users.setdefault(getattr(connection, "pgconn", connection), pid) != pid:
        raise UsageError("another process has used this connection, so sharing it could lose"
                         " work; connect after the fork")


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
