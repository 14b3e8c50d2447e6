"""Broker clients and fixtures that several end-to-end tests use."""
import json
import os
import socket
import subprocess

from lib import SANDBOX, wait_until


def wait_for_port(variable):
    """Returns the port in an environment variable once a server listens on it."""
    port = int(os.environ[variable])

    def listens():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    wait_until(listens, variable)
    return port


def start_kafka(topic, partitions):
    """Starts a mock cluster and sets KAFKA. Returns its process and the client settings."""
    with open(SANDBOX + "/kafka.log", "a", encoding="utf-8") as log:
        cluster = subprocess.Popen([SANDBOX + "/kafka_mock", topic, str(partitions)],
                                   stdout=subprocess.PIPE, stderr=log, text=True)
    os.environ["KAFKA"] = cluster.stdout.readline().strip()
    return cluster, {"bootstrap.servers": os.environ["KAFKA"], "log_level": 0}


class Nats:
    """Request and reply in the NATS client protocol."""

    def __init__(self):
        self.socket = socket.create_connection(("127.0.0.1", wait_for_port("NATS_PORT")), 20)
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
