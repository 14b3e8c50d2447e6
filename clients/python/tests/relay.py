"""A relay to the tests' server, whose connections can be closed or silenced."""
import contextlib
import socket
import threading


def connect(host, port):
    if host.startswith("/"):
        server = socket.socket(socket.AF_UNIX)
        server.connect(f"{host}/.s.PGSQL.{port}")
    else:
        server = socket.create_connection((host, port))
        server.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return server


class Link:
    def __init__(self, client, server):
        self.client, self.server = client, server
        self.is_silent = False
        self.round_trips, self._last_source = 0, None
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for ends in ((client, self.server), (self.server, client)):
            threading.Thread(target=self._forward, args=ends, daemon=True).start()

    def _forward(self, source, target):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                if source is self.client and self._last_source is not source:
                    self.round_trips += 1
                self._last_source = source
                if not self.is_silent:
                    target.sendall(data)
        if source is self.client or not self.is_silent:
            self.close()

    def close(self):
        for end in (self.client, self.server):
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)


class Relay:
    def __init__(self, host, port):
        self._target = host, port
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = {"host": "127.0.0.1", "port": self._listener.getsockname()[1]}
        self.links = []
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self):
        with contextlib.suppress(OSError), self._listener:
            while True:
                client, _ = self._listener.accept()
                self.links.append(Link(client, connect(*self._target)))

    def count_round_trips(self):
        return sum(link.round_trips for link in self.links)

    def silence(self):
        for link in list(self.links):
            link.is_silent = True

    def disconnect(self):
        for link in list(self.links):
            link.close()

    def close(self):
        self._listener.shutdown(socket.SHUT_RDWR)
        self.disconnect()
