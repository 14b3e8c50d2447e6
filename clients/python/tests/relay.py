"""A relay to the tests' server, whose connections can be closed or silenced."""
import contextlib
import os
import socket
import threading


class Link:
    def __init__(self, client, is_silent):
        self.client, self.server = client, socket.socket(socket.AF_UNIX)
        self.is_silent, self.is_open = is_silent, True
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.server.connect(f"{os.environ['PGHOST']}/.s.PGSQL.{os.environ['PGPORT']}")
        for ends in ((client, self.server), (self.server, client)):
            threading.Thread(target=self._forward, args=ends, daemon=True).start()

    def _forward(self, source, target):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                if not self.is_silent:
                    target.sendall(data)
        if source is self.client or not self.is_silent:
            self.close()

    def close(self):
        self.is_open = False
        for end in (self.client, self.server):
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)


class Relay:
    def __init__(self):
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = {"host": "127.0.0.1", "port": self._listener.getsockname()[1]}
        self.links = []
        self.is_frozen = False  # whether new connections are silent too
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self):
        with contextlib.suppress(OSError), self._listener:
            while True:
                self.links.append(Link(self._listener.accept()[0], self.is_frozen))

    def silence(self):
        for link in list(self.links):
            link.is_silent = True

    def disconnect(self):
        for link in list(self.links):
            link.close()

    def close(self):
        self._listener.shutdown(socket.SHUT_RDWR)
        self.disconnect()
