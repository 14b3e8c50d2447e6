"""What Windows lacks, imitated on this system."""
import asyncio
import socket
import subprocess
import sys
from unittest.mock import Mock

import pytest

from idem_inbox import UsageError, rabbitmq
from idem_inbox.database.cancel import Canceller

PROGRAM = """if True:
    import asyncio, signal, sys, threading
    from idem_inbox.sources.hosting import until_signal

    sys.platform = "win32"
    asyncio.SelectorEventLoop.add_signal_handler = asyncio.AbstractEventLoop.add_signal_handler
    asyncio.events.new_event_loop = None  # the default loop is of no use there
    number = signal.Signals[sys.argv[1]]
    signal.signal(number, print)

    async def work():
        # The signal arrives in another thread, and so does not interrupt select().
        threading.Timer(0.1, signal.raise_signal, [number]).start()
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0)
            print("stopped")

    until_signal(work())
    assert signal.getsignal(number) is print
"""


@pytest.mark.parametrize("name", ["SIGINT", "SIGTERM"])
def test_a_signal_stops_an_idle_consumer(name: str) -> None:
    said = subprocess.check_output([sys.executable, "-c", PROGRAM, name], text=True, timeout=120)
    assert said == "stopped\n"


def test_rabbitmq_refuses_a_loop_that_cannot_watch_sockets(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(asyncio, "ProactorEventLoop", asyncio.SelectorEventLoop, raising=False)
    with socket.create_server(("127.0.0.1", 0)) as broker:
        url = f"amqp://127.0.0.1:{broker.getsockname()[1]}"
        for work in (rabbitmq.consume_async(url, "q", print), rabbitmq.relay_async(url, "s")):
            with pytest.raises(UsageError, match="SelectorEventLoop"):
                asyncio.run(asyncio.wait_for(work, 30))


def test_a_connection_is_cut_although_its_socket_is_no_file(
        monkeypatch: pytest.MonkeyPatch) -> None:
    client, server = socket.socketpair()
    with client, server, monkeypatch.context() as windows:
        windows.setattr("os.dup", Mock(side_effect=OSError))
        Canceller._cancel_and_disconnect(Mock(), client)
        server.setblocking(False)
        assert server.recv(1) == b""
