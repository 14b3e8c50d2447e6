"""Notices connections that a process has inherited through a fork.

Processes that share a connection mix their transactions, so that a claim can commit without its
work. A connection belongs to the first process in which the package uses it. Drivers do not say who
opened a connection, so this misses another process that uses it only without the package.
"""
import os
import sys
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

from ..messages.errors import UsageError

if sys.platform != "win32":
    import fcntl

_users: WeakKeyDictionary[object, int] = WeakKeyDictionary()  # the process of each connection


def refuse_inherited(connection: object) -> None:
    """Call it with the driver's own connection, before each transaction."""
    pid, key = os.getpid(), getattr(connection, "pgconn", connection)
    if (user := _users.get(key)) is None and not _is_locked_elsewhere(connection):
        user = _users[key] = pid
    if user != pid:
        raise UsageError("another process has used this connection, so sharing it could lose"
                         " work; connect after the fork")


def _is_locked_elsewhere(connection: Any) -> bool:
    """Locks its socket. No fork inherits this lock, so it tells even siblings apart."""
    try:
        fcntl.lockf(connection.fileno(), fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    except Exception:  # it is closed, or its driver or this system offers no such lock
        pass
    return False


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
