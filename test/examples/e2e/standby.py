"""A synchronous standby that is cut off, so that every COMMIT waits."""
from collections.abc import Iterator
from contextlib import contextmanager

from postgres import Server


@contextmanager
def absent_standby(server: Server) -> Iterator[None]:
    server.configure("synchronous_standby_names", "absent")
    try:
        server.rows("CHECKPOINT")  # Commits wait only once the checkpointer has read the setting.
        yield
    finally:
        server.configure("synchronous_standby_names", "")
