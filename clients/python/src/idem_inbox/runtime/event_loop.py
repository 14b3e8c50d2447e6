"""Chooses the event loop. Windows's default one cannot watch the sockets of psycopg and pika."""
import asyncio
import sys
from collections.abc import Coroutine
from typing import Any

from ..messages.errors import UsageError


def run_in_new_loop(work: Coroutine[Any, Any, None]) -> None:
    if sys.platform == "win32":
        with asyncio.Runner(loop_factory=asyncio.SelectorEventLoop) as runner:
            runner.run(work)
    else:
        asyncio.run(work)


def refuse_proactor_loop() -> None:
    """Otherwise each attempt to connect would fail, as if the broker were unavailable."""
    if isinstance(asyncio.get_running_loop(), getattr(asyncio, "ProactorEventLoop", ())):
        raise UsageError("pika cannot use Windows's default event loop; run this in"
                         " asyncio.Runner(loop_factory=asyncio.SelectorEventLoop)")
