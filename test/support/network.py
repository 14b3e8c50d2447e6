"""A relay on loopback between the runners and their server, which can fail as a network does."""
import math
import queue
import socket
import threading
import time
from contextlib import contextmanager, suppress

# From PostgreSQL's protocol.
CANCEL_REQUEST = (80877102).to_bytes(4, "big")
COMMIT_COMPLETE = b"C\0\0\0\x0bCOMMIT\0"


def in_background(work, *arguments):
    thread = threading.Thread(target=work, args=arguments, daemon=True)
    thread.start()
    return thread


def _hang_up(end):
    with suppress(OSError):
        end.shutdown(socket.SHUT_RDWR)


def _delayed(pieces, seconds):
    """Yields each piece that long after its arrival, so the pieces of one answer wait together."""
    arrivals = queue.SimpleQueue()

    def receive():
        with suppress(OSError):
            for piece in pieces:
                arrivals.put((time.monotonic() + seconds, piece))
        arrivals.put(None)

    in_background(receive)
    for due, piece in iter(arrivals.get, None):
        time.sleep(max(0, due - time.monotonic()))
        yield piece


class Link:
    """One connection of a runner."""

    def __init__(self, client, is_silent, family, latency=0):
        self.latency = latency
        self.is_silent = is_silent  # Nothing gets through, and neither end sees the other close.
        self.loses_commit = False  # It breaks in place of the answer to the next COMMIT.
        self.has_lost_commit = False
        self.loses_answers = False  # The server still gets the requests.
        self.is_stale = False  # It breaks when it is next used.
        self.recent_bytes = b""
        self.round_trips, self._is_answered = 0, True
        self.opened_at = self.ignored_at = self.closed_at = None
        self._client, self._server = client, socket.socket(family)

    @property
    def is_session(self):
        """Whether it is open, and is more than a request to cancel a query."""
        return self.opened_at and not self.closed_at

    def seconds_ignored(self):
        """Returns for how long the runner waited on it in vain."""
        return (self.closed_at or time.monotonic()) - self.ignored_at if self.ignored_at else 0

    def send_to_server(self, data):
        self._server.sendall(data)

    def cut(self):
        _hang_up(self._client)

    def close(self):
        """Also ends a silent link."""
        self.is_silent = False
        _hang_up(self._client)
        _hang_up(self._server)

    def forward_requests(self, address):
        answers = None
        with suppress(OSError):
            self._server.connect(address)
            answers = in_background(self._forward_answers)
            while (data := self._client.recv(65536)) and not self.is_stale:
                if not self.recent_bytes and data[4:8] != CANCEL_REQUEST:
                    self.opened_at = time.monotonic()
                self.recent_bytes = (self.recent_bytes + data)[-1000:]
                self.round_trips += self._is_answered
                self._is_answered = False
                if self.is_silent:
                    self.ignored_at = self.ignored_at or time.monotonic()
                else:
                    self._server.sendall(data)
        self.closed_at = time.monotonic()
        if not self.is_silent:
            _hang_up(self._server)
            _hang_up(self._client)
            if answers:
                answers.join()
            self._server.close()
            self._client.close()

    def _forward_answers(self):
        answers = iter(lambda: self._server.recv(65536), b"")
        with suppress(OSError):
            for data in _delayed(answers, self.latency) if self.latency else answers:
                if self.loses_commit and COMMIT_COMPLETE in data:
                    self.has_lost_commit = True
                    break
                if not (self.is_silent or self.loses_answers):
                    self._is_answered = True
                    self._client.sendall(data)
        if not self.is_silent:
            _hang_up(self._client)


class Network:
    def __init__(self, address):
        self.address = address  # New connections go to this Unix socket, or host and port.
        self.is_silent = False  # New connections are accepted, and never answered.
        self.latency = 0  # New connections delay their answers by this many seconds.
        self.links = []
        self._is_down = False
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]
        in_background(self._accept)

    def sessions(self):
        return [link for link in self.links if link.is_session]

    def cancelled_pids(self):
        """Returns the server processes for which a request to cancel a query has passed."""
        return {int.from_bytes(link.recent_bytes[8:12], "big") for link in self.links
                if link.recent_bytes[4:8] == CANCEL_REQUEST}

    def most_sessions(self):
        """Returns the largest number that have been open at once."""
        spans = [(link.opened_at, link.closed_at or math.inf)
                 for link in self.links if link.opened_at]
        return max(sum(start <= moment < end for start, end in spans) for moment, _ in spans)

    def silence_sessions(self):
        links = self.sessions()
        for link in links:
            link.is_silent = True
        return links

    @contextmanager
    def outage(self):
        """Breaks all connections, and new ones until the block ends."""
        self._is_down = True
        for link in self.links:
            link.cut()
        yield
        self._is_down = False

    def close(self):
        _hang_up(self._listener)
        self._listener.close()
        for link in self.links:
            link.close()

    def _accept(self):
        while True:
            try:
                client, _ = self._listener.accept()
            except OSError:  # closed
                return
            if self._is_down:
                client.close()
                continue
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            family = socket.AF_INET if isinstance(self.address, tuple) else socket.AF_UNIX
            link = Link(client, self.is_silent, family, self.latency)
            self.links.append(link)
            in_background(link.forward_requests, self.address)
