"""What one scenario has: a cluster, a database, and the replicas of a consumer.

A consumer's program takes JSON with Kafka's settings, and then the topic, or "--relay" and the
sender. Its handler inserts a row into the table effect. Unless the body begins with "quiet", it
then sends what it sees to the port CONTROL as a line of JSON, with bytes as in stored headers.
The answer is "ok", "fail", "crash", or a list of messages to send. The body
"quiet for 10 ms" makes the handler take that long.

Options come before the topic: "--accept" accepts old records, and "--status" logs each change of
status and consumes "--topics=A,B". Alone, "--version" prints librdkafka's as a number.
"""
import json
import os
import re
import subprocess
import threading
import time
from collections import defaultdict
from contextlib import suppress
from pathlib import Path
from socketserver import StreamRequestHandler, ThreadingTCPServer
from uuid import uuid4

import psycopg
import pytest

from cluster import TIMEOUT, Cluster
from consumers.lines import decode, encode
from network import in_background
from processes import Replica
from waiting import expect, require, wait_until

MAX_POLL_SECONDS = 8


def days_ago(days: int) -> int:
    """Returns a record's timestamp."""
    return int(time.time() - days * 86400) * 1000


class _Control(ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 100


class _Try(StreamRequestHandler):
    def handle(self):
        with suppress(ConnectionError, json.JSONDecodeError):  # the replica has died
            seen = decode(self.rfile.readline())
            self.server.world.tries.append(seen)
            self.wfile.write(encode(self.server.world.answer(seen) or "ok"))


class World:
    """A scenario replaces answer(), which may block. The topic, group and consumer share a name."""

    def __init__(self, command):
        self.name = f"idem-test-{uuid4().hex[:12]}"
        self.cluster = Cluster(self.name)
        self.answer = lambda _seen: "ok"
        self.tries, self.replicas = [], []
        self._command, self._sent = command, defaultdict(list)
        self._control = _Control(("127.0.0.1", 0), _Try)
        self._control.world = self
        in_background(self._control.serve_forever)
        self.settings = {
            "bootstrap.servers": self.cluster.address, "group.id": self.name,
            "session.timeout.ms": 6000, "heartbeat.interval.ms": 500,
            "max.poll.interval.ms": 1000 * MAX_POLL_SECONDS, "reconnect.backoff.max.ms": 500}
        self.environment = {**os.environ, "PGUSER": "app", "PGDATABASE": self.name,
                            "CONTROL": str(self._control.server_address[1])}
        with psycopg.connect(autocommit=True) as server:
            server.execute(f'CREATE DATABASE "{self.name}"')
        self.database = psycopg.connect(dbname=self.name, autocommit=True,
                                        options="-c search_path=inbox,public")
        self.column("SELECT idem_register(%s, owner => 'app')", self.name)
        self.column("SELECT idem_set_schedule(%s, '200 ms', '1 s')", self.name)

    def column(self, query, *arguments):
        return [row[0] for row in self.database.execute(query, arguments)]

    def start(self, *options):
        log = f"{os.environ['IDEM_SANDBOX']}/{self.name}.{len(self.replicas)}.log"
        self.replicas.append(Replica(self._command_line({}, *options), self.environment, log))
        return self.replicas[-1]

    def ask(self, *arguments):
        return subprocess.run([*self._command, *arguments], text=True, capture_output=True,
                              timeout=TIMEOUT, check=True).stdout

    def use_new_protocol(self):
        if int(self.ask("--version")) < 0x020C0000:
            pytest.skip("the client is too old for group.protocol=consumer")
        if self.cluster.is_mock:
            if not os.path.exists(os.environ["NEWER_LIBRDKAFKA"]):
                pytest.skip("it needs the mock of .NET's librdkafka")
            self.cluster.close()
            self.cluster = Cluster(self.name, os.environ["NEWER_LIBRDKAFKA"])
        self.settings = {"bootstrap.servers": self.cluster.address, "group.id": self.name,
                         "group.protocol": "consumer"}

    def require_failure(self, settings, complaint, *options):
        ended = subprocess.run(self._command_line(settings, *options), env=self.environment,
                               text=True, capture_output=True, timeout=TIMEOUT)
        require(ended.returncode == 1 and complaint in ended.stderr,
                f"with {settings}, the status is {ended.returncode}:\n{ended.stderr}")

    def send(self, keys, rounds=1, body="", **record):
        """Sends a record for each key in each round. Key 7's ids are 7:0, 7:1 and so on."""
        for key in [str(key) for key in keys] * rounds:
            ids = self._sent[key]
            ids.append(f"{key}:{len(ids)}")
            self.cluster.produce(body, key=key, headers={"message_id": ids[-1]}, **record)
        self.cluster.flush()

    def store(self, topic):
        """Stores a message for the relay. All have the same record key."""
        self.column("""SELECT idem_claim(%s::text, %s), idem_send(%s, 'x'::bytea,
                           '{"$idem_send": {"key": {"$idem_bytes": "aw=="}}}'), idem_complete()""",
                    uuid4().hex, self.name, topic)

    def block(self, message_id):
        """That message's handler will wait for the event that this returns."""
        def answer(seen):
            if seen["id"] == message_id:
                release.wait()

        release, self.answer = threading.Event(), answer
        return release

    def effects(self):
        return self.column("SELECT message_id FROM effect ORDER BY turn")

    def await_effects(self, count):
        wait_until(lambda: self.column("SELECT count(*) FROM effect")[0] >= count,
                   f"{count} records have taken effect")

    def await_commits(self):
        wait_until(self.cluster.is_drained, "all offsets are committed")

    def await_attention(self, state, count):
        query = "SELECT count(*) FROM idem_attention WHERE state = %s"
        wait_until(lambda: self.column(query, state) == [count], f"{count} messages are {state}")

    def log(self):
        return "".join(Path(replica.log).read_text(errors="replace") for replica in self.replicas)

    def await_log(self, text):
        wait_until(lambda: text in self.log(), f"the log has {text!r}")

    def await_status(self, pattern):
        def matches():
            lines = re.findall("status: (.*)", self.log())
            return lines and re.fullmatch(pattern, lines[-1], re.IGNORECASE)

        wait_until(matches, f"the status is {pattern!r}")

    def end_leases(self):
        """What a dead process had taken would be due only after a minute."""
        self.column("SELECT idem_age('2 minutes')")

    def finish(self, deaths=0):
        """Requires that each key's records take effect once and in order."""
        self.await_effects(sum(map(len, self._sent.values())))
        self.await_commits()
        self.replicas[0].stop()
        expect(sum(len(replica.deaths) for replica in self.replicas), deaths, "deaths")
        done = defaultdict(list)
        for message_id in self.effects():
            done[message_id.partition(":")[0]].append(message_id)
        for key in {*done, *self._sent}:
            expect(done[key], self._sent[key], f"the effects of key {key}")
        expect(self.column("SELECT message_id FROM idem_keyed_letters"), [], "open letters")

    def describe(self):
        return [f"{len(self.effects())} effects",
                *self.column("SELECT to_json(b)::text FROM idem_backlog b"),
                *self.log().splitlines()[-100:]]

    def close(self):
        for replica in self.replicas:
            replica.kill()
        self._control.shutdown()
        self._control.server_close()
        self.database.close()
        self.cluster.close()

    def _command_line(self, settings, *options):
        texts = {name: str(value) for name, value in (self.settings | settings).items()}
        return [*self._command, json.dumps(texts), *options, self.name]
