"""A client for NATS, for which Debian has no Python library."""
import json
import socket

from settings import port


class Nats:
    """Request and reply in the NATS client protocol."""

    def __init__(self):
        self.socket = socket.create_connection(("127.0.0.1", port("NATS")), 20)
        self.answers = self.socket.makefile("rb")
        self.socket.sendall(b'CONNECT {"verbose": false, "headers": true}\r\nSUB answer 1\r\n')

    def ask(self, subject, body=b"", header=""):
        head = f"NATS/1.0\r\n{header}\r\n".encode(errors="surrogateescape")
        self.socket.sendall(
            f"HPUB {subject} answer {len(head)} {len(head) + len(body)}\r\n".encode()
            + head + body + b"\r\n")
        while not (line := self.answers.readline()).startswith(b"MSG"):
            if line.startswith(b"PING"):
                self.socket.sendall(b"PONG\r\n")
            elif not line.startswith(b"INFO"):
                raise ConnectionError(line)
        answer = json.loads(self.answers.read(int(line.split()[-1]) + 2))
        if "error" in answer:
            raise RuntimeError(answer["error"])
        return answer
