"""examples/sharding: two shards behind PL/Proxy, through a failover and a resharding."""
import os
import queue
import random
import subprocess
import threading
import time
from collections import Counter

import psycopg
import pytest
from databases import connect
from postgres import Server
from settings import EXAMPLES, SANDBOX
from waiting import TIMEOUT, eventually, wait_until

COUNT = int(os.environ.get("MESSAGES") or 5000) * 2 // 5
DISTINCT = COUNT * 4 // 5
TITLES = COUNT // 2
CLIENTS, LATE_CLIENTS = 4, 2


class Client(threading.Thread):
    """A consumer: calls, and acknowledges what has been answered; what has
    failed it leaves to be redelivered."""

    def __init__(self, session, deliveries):
        super().__init__(daemon=True)
        self.session, self.deliveries = session, deliveries
        self.answers, self.failed, self.errors = [], [], []
        self.start()

    def run(self):
        while True:
            try:
                message = self.deliveries.get_nowait()
            except queue.Empty:
                return
            try:
                outcome = self.session.execute(
                    "SELECT reserve_stock(%(title)s, %(message_id)s, %(order_id)s, %(copies)s)",
                    message).fetchone()[0]
                self.answers.append((message["order_id"], outcome, time.monotonic()))
            except psycopg.Error as error:
                self.failed.append(message)
                self.errors.append(str(error))


def join(clients):
    for client in clients:
        client.join(TIMEOUT)
        assert not client.is_alive()


def shuffled(messages):
    deliveries = queue.Queue()
    for message in random.sample(messages, len(messages)):
        deliveries.put(message)
    return deliveries


def answers(clients):
    return [answer for client in clients for answer in client.answers]


def errors(clients):
    return [error.splitlines()[0] for client in clients for error in client.errors]


def outcomes(clients):
    """Returns the distinct ones, and the errors."""
    return {outcome for _, outcome, _ in answers(clients)} | set(errors(clients))


def psql(server, *arguments, **options):
    return subprocess.check_output(
        ["psql", "-qX", "-v", "ON_ERROR_STOP=1", "-d", server.conninfo, *arguments], **options)


def wait_events(shard):
    """Returns what the proxy's calls are waiting for."""
    return Counter(event for event, in shard.rows(
        """SELECT wait_event FROM pg_stat_activity
           WHERE state = 'active' AND backend_type = 'client backend'
             AND pid <> pg_backend_pid()"""))


class Cluster:
    def __init__(self, directory):
        self._directory, self.servers = directory, []
        self.shards = [self.create_shard(f"shard{number}", number) for number in (0, 1)]
        self.proxy = self._create_server("proxy")
        psql(self.proxy, "-v", f"shard0={self.shards[0].conninfo}",
             "-v", f"shard1={self.shards[1].conninfo}", "-f", EXAMPLES / "sharding/proxy.sql")
        self.proxy.rows("SELECT add_stock('Volume ' || n, 100) FROM generate_series(1, %s) n",
                        TITLES)
        self.sessions = [connect(self.proxy.conninfo) for _ in range(CLIENTS + LATE_CLIENTS)]

    def create_shard(self, name, number):
        shard = self._create_server(name)
        psql(shard, "-v", f"shard={number}", "-f", EXAMPLES / "sharding/shard.sql")
        return shard

    def create_standby(self, name, primary):
        return self._start(primary.make_standby(self._directory / name))

    def deliver(self, messages):
        deliveries = shuffled(messages)
        clients = [Client(session, deliveries) for session in self.sessions]
        join(clients)
        return clients

    def effects(self):
        """Returns each shard's reservations, by order."""
        return [Counter(order for order, in shard.rows("SELECT order_id FROM reservation"))
                for shard in self.shards]

    def _create_server(self, name):
        server = Server(self._directory / name)
        server.initialize(f"include '{SANDBOX}/load.conf'")
        return self._start(server)

    def _start(self, server):
        self.servers.append(server)
        server.start()
        return server


@pytest.fixture
def cluster(directory):
    cluster = Cluster(directory)
    yield cluster
    for server in cluster.servers:
        server.crash()


@pytest.fixture
def messages():
    return [{"message_id": f"order-{n}/placed", "order_id": n, "copies": n % 3 + 1,
             "title": f"Volume {random.randint(1, TITLES)}"} for n in range(1, DISTINCT + 1)]


def lose_shard_under_load(cluster, messages):
    """Replaces the second shard by a synchronous standby. Returns the clients."""
    lost = cluster.shards[1]
    standby = cluster.create_standby("standby1", lost)
    # This is as strict as "on", and lets a paused replay hold up the answers.
    lost.rows("ALTER SYSTEM SET synchronous_commit = 'remote_apply'")
    lost.wait_for_standby()
    early, late = shuffled(messages[COUNT // 8:]), shuffled(messages[:COUNT // 8])
    clients = [Client(session, early) for session in cluster.sessions[:CLIENTS]]
    wait_until(lambda: len(answers(clients)) > COUNT // 4, "a quarter is answered")

    # The standby gets these commits, but cannot confirm them.
    standby.rows("SELECT pg_wal_replay_pause()")
    eventually(lambda: standby.value("SELECT pg_get_wal_replay_pause_state()"), "paused")
    wait_until(lambda: (events := wait_events(lost))["SyncRep"] and events.total() == CLIENTS,
               "every client waits for the standby, or for one that does")
    waiting = wait_events(lost)["SyncRep"]
    wait_until(lambda: standby.value("SELECT pg_last_wal_receive_lsn() >= %s::pg_lsn",
                                     lost.value("SELECT pg_current_wal_flush_lsn()")),
               "the standby has the commits")
    # It never gets these.
    standby.crash()
    clients += [Client(session, late) for session in cluster.sessions[CLIENTS:]]
    wait_until(lambda: wait_events(lost)["SyncRep"] > waiting, "a late client waits too")
    lost_at = time.monotonic()
    lost.crash()

    standby.start()
    standby.promote()
    cluster.shards[1] = standby
    join(clients)
    assert any(when > lost_at for _, _, when in answers(clients)), "the other shard has stopped"
    return clients


def test_a_failover_loses_nothing_that_was_acknowledged(cluster, messages):
    deliveries = messages + random.sample(messages, COUNT - DISTINCT)
    random.shuffle(deliveries)
    clients = lose_shard_under_load(cluster, deliveries)
    first, second = cluster.effects()
    done = first.keys() | second.keys()
    failed = [message for client in clients for message in client.failed]
    failed_orders = {message["order_id"] for message in failed}
    acknowledged = {order for order, _, _ in answers(clients)}
    assert acknowledged <= done
    assert failed_orders & second.keys() - acknowledged, "no commit has lost its answer"

    # The same sessions of the proxy find the new server.
    cluster.proxy.rows(f"ALTER SERVER bookstore OPTIONS (SET p1 '{cluster.shards[1].conninfo}')")
    clients = cluster.deliver(failed + deliveries)
    assert outcomes(clients) == {"claimed", "duplicate"}
    assert {order for order, outcome, _ in answers(clients) if outcome == "claimed"} == {
        message["order_id"] for message in messages} - done

    first, second = cluster.effects()
    assert first + second == Counter(range(1, DISTINCT + 1))
    assert not failed_orders & first.keys()
    assert min(len(first), len(second)) > DISTINCT // 4
    assert [shard.value("SELECT count(*) FROM inbox.idem_inbox") for shard in cluster.shards] == [
        len(first), len(second)]
    reserved = Counter()
    for message in messages:
        reserved[message["title"]] += message["copies"]
    assert dict(cluster.proxy.rows("SELECT title, reserved FROM stock() WHERE reserved > 0")) == (
        reserved)


def test_an_id_is_known_only_to_the_shard_of_its_title(cluster, messages):
    def deliver_first(**changes):
        return outcomes(cluster.deliver([messages[0] | changes]))

    cluster.deliver(messages)
    assert deliver_first(copies=7) == {"mismatch"}
    in_first = cluster.effects()[0]
    elsewhere = next(each["title"] for each in messages
                     if (each["order_id"] in in_first) != (messages[0]["order_id"] in in_first))
    assert deliver_first(title=elsewhere) == {"claimed"}

    [error] = deliver_first(title="unknown", message_id="unknown")
    assert "foreign key" in error
    assert not any(shard.rows("SELECT * FROM inbox.idem_inbox WHERE message_id = 'unknown'")
                   for shard in cluster.shards)


def double(cluster):
    """Shard n of two holds what belongs to shards n and n + 2 of four."""
    first, second = cluster.shards
    # One is a physical copy.
    copy = cluster.create_standby("shard2", first)
    copy.promote()
    # The other gets the work by its key, but the inbox as a whole.
    fresh = cluster.create_shard("shard3", 1)
    fresh.rows("CREATE TABLE old_inbox (message_id text, consumer text, received_at timestamptz,"
               " fingerprint bytea)")
    for table, query in (
            ("stock_item", "SELECT * FROM stock_item WHERE hashtext(title) & 3 = 3"),
            ("reservation", "SELECT * FROM reservation WHERE hashtext(title) & 3 = 3"),
            ("old_inbox", "SELECT message_id, consumer, received_at, fingerprint"
                          " FROM inbox.idem_inbox WHERE state = 'completed'")):
        psql(fresh, "-c", f"COPY {table} FROM STDIN",
             input=psql(second, "-c", f"COPY ({query}) TO STDOUT"))
    fresh.rows("SELECT inbox.idem_import(message_id, consumer, received_at, fingerprint)"
               " FROM old_inbox")

    cluster.shards += [copy, fresh]
    for number, shard in enumerate(cluster.shards):
        for table in ("reservation", "stock_item"):
            shard.rows(f"DELETE FROM {table} WHERE hashtext(title) & 3 <> {number}")
    cluster.proxy.rows(
        f"ALTER SERVER bookstore OPTIONS (ADD p2 '{copy.conninfo}', ADD p3 '{fresh.conninfo}')")


def test_four_shards_know_every_message_of_two(cluster, messages):
    once = Counter(range(1, DISTINCT + 1))
    cluster.deliver(messages)
    double(cluster)
    assert sum(cluster.effects(), Counter()) == once
    assert outcomes(cluster.deliver(messages)) == {"duplicate"}

    new = [message | {"message_id": f"new-{message['order_id']}"} for message in messages]
    assert outcomes(cluster.deliver(new)) == {"claimed"}
    assert sum(cluster.effects(), Counter()) == once + once
    assert min(map(len, cluster.effects())) > DISTINCT // 10
