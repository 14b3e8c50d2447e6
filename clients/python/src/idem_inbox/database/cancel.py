"""Ends what another thread or task is doing on a connection of psycopg 2 or 3."""
import ctypes
import inspect
import socket
import sys
import threading
import weakref
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import cache, partial
from typing import Any

from ..messages.log import log_unsupported
from ..runtime.event_loop import run_in_new_loop
from ..runtime.interface import Runtime

CANCEL_SECONDS = 2


@cache
def _libpq_of(module: str) -> ctypes.CDLL:
    """A lookup in an extension module finds the very libpq that it is linked with."""
    libpq = ctypes.CDLL(str(sys.modules[module].__file__))
    libpq.PQgetCancel.argtypes = libpq.PQfreeCancel.argtypes = [ctypes.c_void_p]
    libpq.PQgetCancel.restype = ctypes.c_void_p
    libpq.PQcancel.argtypes = [ctypes.c_void_p, ctypes.c_char_p, ctypes.c_int]
    return libpq


@contextmanager
def shutting_down(connection: Any) -> Iterator[None]:
    """Shuts the socket down at its end. Unlike closing, that is safe while the socket is in use.

    Its user may close it meanwhile, so the descriptor is duplicated beforehand.
    """
    with suppress(OSError), ExitStack() as afterwards:
        with suppress(Exception):  # it is closed
            duplicate = socket.socket(fileno=socket.dup(connection.fileno()))
            afterwards.enter_context(duplicate)
            afterwards.callback(duplicate.shutdown, socket.SHUT_RDWR)
        yield


class Canceller:
    """Create it where the connection is in use, so that nobody can close that meanwhile.

    A cancel request needs a connection of its own, and so hangs if the server does. The drivers
    written in C hold the interpreter's lock during cancel(), which would freeze every thread. So
    unless the driver has a safe way, this calls libpq through ctypes, which releases the lock.
    """

    def __init__(self, connection: Any) -> None:
        self._request: int | None = None
        self._is_safe = (hasattr(connection, "cancel_safe")  # psycopg 3.2, if it has libpq 17
                         and sys.modules["psycopg"].capabilities.has_cancel_safe())
        if self._is_safe:
            return
        pgconn = getattr(connection, "pgconn", connection)
        if pgconn is not connection and sys.modules["psycopg"].pq.__impl__ == "python":
            return  # it uses ctypes itself
        try:
            self._libpq = _libpq_of(
                "psycopg2._psycopg" if pgconn is connection else type(pgconn).__module__)
            self._request = self._libpq.PQgetCancel(pgconn.pgconn_ptr)
            freeing: Any = weakref.finalize(self, self._libpq.PQfreeCancel, self._request)
            freeing.atexit = False  # an exit hook that stops the runner may still need it
        except (OSError, AttributeError, KeyError):  # as with a static libpq
            log_unsupported("psycopg2" if pgconn is connection else "psycopg",
                            "cancelling a query on a server that hangs can block all threads")

    def cancel(self, connection: Any) -> None:
        """Cancels the running query, if the server answers within CANCEL_SECONDS."""
        thread = threading.Thread(target=self._send, args=[connection], name="idem_inbox cancel",
                                  daemon=True)
        thread.start()
        thread.join(CANCEL_SECONDS)

    async def disconnect(self, connection: Any, runtime: Runtime) -> None:
        await runtime.unblocked(partial(self._cancel_and_disconnect, connection))

    def _cancel_and_disconnect(self, connection: Any) -> None:
        """Cancels first, because a pooler forwards that only for a connected client."""
        with suppress(RuntimeError), shutting_down(connection):  # the process may be exiting
            self.cancel(connection)

    def _send(self, connection: Any) -> None:
        with suppress(Exception):
            if self._request:
                error = ctypes.create_string_buffer(256)
                self._libpq.PQcancel(self._request, error, len(error))
            elif not self._is_safe:
                connection.cancel()
            elif inspect.iscoroutine(request := connection.cancel_safe(timeout=CANCEL_SECONDS)):
                run_in_new_loop(request)
