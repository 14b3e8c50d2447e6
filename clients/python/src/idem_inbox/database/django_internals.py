"""What the package reads and calls on Django's connections beyond their documented interface."""
from contextlib import suppress
from typing import Any

from ..messages.log import log_unsupported


def close_if_broken(wrapper: Any) -> None:
    """Checks the connection after an error, as Django does between requests.

    The public close_old_connections() would by default close it after every message.
    """
    try:
        if wrapper.errors_occurred:
            wrapper.close_if_unusable_or_obsolete()
    except AttributeError:
        log_unsupported("django", "each transaction opens a new connection")
        wrapper.close()


def close_unless_usable(wrapper: Any) -> None:
    """Asks the server. A connection that cannot be asked is closed too."""
    with suppress(AttributeError, NotImplementedError):
        if wrapper.is_usable():
            return
    wrapper.close()


def close_from_any_thread(wrapper: Any) -> None:
    if not hasattr(wrapper, "inc_thread_sharing"):
        log_unsupported("django", "a handler that hangs keeps its place in the pool")
        wrapper.close()  # which works only in its own thread
        return
    wrapper.inc_thread_sharing()
    try:
        wrapper.close()
    finally:
        wrapper.dec_thread_sharing()
