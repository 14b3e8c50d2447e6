"""Three nodes under Patroni in synchronous mode, each with an etcd beside it.

While the storm's sessions claim, take over and prepare, the primary is switched
over, then cut off from the other nodes, but not from its clients, then lost, then
etcd's leader is lost.  What the sessions were told is checked by the storm's checker,
in the end and on the last primary.
"""
import json
import multiprocessing
import os
import signal
import subprocess
import sys
import time
import urllib.request

import namespaces
import psycopg2
from settings import SANDBOX, TOP
from waiting import wait_until

sys.path.insert(1, str(TOP / "test/stress/storm"))
import check  # noqa: E402
import others  # noqa: E402
import storm  # noqa: E402
from client import CONSUMERS, Client, message_id  # noqa: E402
from session import Session  # noqa: E402

HOME = f"{SANDBOX}/patroni"
HISTORY = HOME + "/history"
CLIENTS = 6
IN_NETWORK = os.environ.get("OWN_NETWORK") == "yes"
# on each address the same ports
NODES = {f"node{n}": f"10.0.{n}.2" if IN_NETWORK else f"127.0.0.{10 + n}" for n in (1, 2, 3)}
PORT, REST, ETCD, PEER = (os.environ[name] for name in (
    "PGPORT", "PATRONI_PORT", "ETCD_PORT", "ETCD_PEER_PORT"))
SEED = os.environ.get("STORM_SEED", "1")
control = Session("postgres", "control", multiprocessing.RawValue("b", 0))

WORK = """
    CREATE TABLE item (consumer text, message_id text, done int NOT NULL DEFAULT 0,
                       PRIMARY KEY (consumer, message_id));
    CREATE FUNCTION work() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN
        UPDATE item SET done = done + 1
        WHERE consumer = NEW.consumer AND message_id = NEW.message_id;
        RETURN NULL;
    END $$;
    CREATE TRIGGER work AFTER INSERT ON effect FOR EACH ROW WHEN (NEW.verb = 'claim')
        EXECUTE FUNCTION work()"""


def spawn(program, node, *arguments):
    environment = {k: v for k, v in os.environ.items() if not k.startswith("PG")}
    command = [*(namespaces.inside(node) if IN_NETWORK else []), program, *arguments]
    with open(f"{HOME}/{program}.{node}.log", "a", encoding="utf-8") as log:
        return subprocess.Popen(command, stdout=log, stderr=log, env=environment)


def ask(address, port, path, body=None):
    """An answer in JSON; None if there is none."""
    request = urllib.request.Request(f"http://{address}:{port}{path}",
                                     body and json.dumps(body).encode())
    try:
        with urllib.request.urlopen(request, timeout=2) as answer:
            return json.load(answer)
    except (OSError, ValueError):
        return None


class Etcd:
    def __init__(self, name):
        self.address = NODES[name]
        client, peer = f"http://{self.address}:{ETCD}", f"http://{self.address}:{PEER}"
        self.process = spawn(
            "etcd", name, "--name", name, "--data-dir", f"{HOME}/etcd.{name}",
            "--pre-vote",  # one that was cut off asks for no election when it is back
            "--listen-client-urls", client, "--advertise-client-urls", client,
            "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
            "--initial-cluster", ",".join(f"{n}=http://{a}:{PEER}" for n, a in NODES.items()))

    def status(self):
        return ask(self.address, ETCD, "/v3/maintenance/status", {"x": 0})

    def leads(self):
        status = self.status()
        return status is not None and status["header"]["member_id"] == status.get("leader")

    def revision(self):
        """How far it has followed the others."""
        status = self.status()
        return int(status["header"]["revision"]) if status else 0


class Node:
    def __init__(self, name):
        self.name, self.address = name, NODES[name]
        self.data = f"{HOME}/{name}"
        with open(f"{HOME}/{name}.yml", "w", encoding="utf-8") as file:
            json.dump(self.configuration(), file)
        self.process = spawn("patroni", name, f"{HOME}/{name}.yml")

    def configuration(self):
        return {
            "scope": "e2e", "name": self.name,
            "restapi": dict.fromkeys(("listen", "connect_address"), f"{self.address}:{REST}"),
            "etcd3": {"hosts": [f"{address}:{ETCD}" for address in NODES.values()]},
            "bootstrap": {
                "dcs": {
                    # Patroni from 3.2 on takes no ttl below 20
                    "ttl": 8, "loop_wait": 1, "retry_timeout": 3,
                    "synchronous_mode": True, "synchronous_mode_strict": True,
                    "postgresql": {"use_pg_rewind": True, "parameters": {
                        "shared_preload_libraries": "idem_inbox",
                        "max_connections": 50, "max_prepared_transactions": 50}}},
                "initdb": ["no-sync", {"encoding": "UTF8"}, {"locale": "C"}]},
            "postgresql": {
                "listen": f"{self.address}:{PORT}", "connect_address": f"{self.address}:{PORT}",
                "data_dir": self.data, "custom_conf": HOME + "/custom.conf",
                "pgpass": f"{HOME}/{self.name}.pgpass",
                "basebackup": ["no-sync", {"checkpoint": "fast"}],
                "authentication": {"superuser": {"username": "postgres"},
                                   "replication": {"username": "replicator"}},
                "parameters": {"unix_socket_directories": ""},
                "pg_hba": ["host all,replication all all trust"]}}

    def lose(self):
        """All of it at once, as if the machine were gone."""
        self.process.kill()
        with open(self.data + "/postmaster.pid", encoding="utf-8") as file:
            postmaster = int(file.readline())
        os.kill(postmaster, signal.SIGSTOP)         # so that it has no more children
        with open(f"/proc/{postmaster}/task/{postmaster}/children", encoding="utf-8") as file:
            children = map(int, file.read().split())
        for pid in (postmaster, *children):
            os.kill(pid, signal.SIGKILL)
        self.process.wait()


def members(asked=NODES):
    """Role by name, of those that are running, as the first node that answers has it."""
    for name in asked:
        cluster = ask(NODES[name], REST, "/cluster")
        if cluster:
            return {m["name"]: m["role"] for m in cluster["members"]
                    if m["state"] in ("running", "streaming")}
    return {}


def primary(asked=NODES):
    return next((name for name, role in members(asked).items() if role == "leader"), None)


def is_whole():
    """All are there, and one of them may take over."""
    roles = members()
    return len(roles) == len(NODES) and {"leader", "sync_standby"} <= set(roles.values())


def query(sql, arguments=None):
    """On the primary, whichever that is; again if it was lost meanwhile."""
    while control.ready():
        try:
            return control.run(sql, arguments)
        except psycopg2.Error:
            if not control.lost():
                raise


class Consumer(Client):
    """A session of the storm's, that leaves some of the processor to three servers."""

    def transaction(self):
        super().transaction()
        time.sleep(0.01)


class Load:
    """Consumers, and one that finishes what they prepare, each a process."""

    def __init__(self):
        context = multiprocessing.get_context("fork")
        self.over = context.RawValue("b", 0)
        workers = [Consumer(HISTORY, "postgres", n, SEED, time.monotonic(), self.over)
                   for n in range(CLIENTS)]
        workers.append(others.Finisher(HISTORY, "postgres", 1, SEED, self.over))
        self.processes = [context.Process(target=storm.guarded, args=(w.work,)) for w in workers]
        for process in self.processes:
            process.start()

    def stop(self):
        self.over.value = 1
        for process in self.processes:
            process.join(60)
        return [process.exitcode for process in self.processes]


def effects():
    return query("SELECT count(*) FROM effect")[0][0]


def goes_on(what):
    """Work is done, records are packed, and the worker on this primary runs."""
    before, [(now,)] = effects(), query("SELECT now()::text")
    wait_until(lambda: effects() > before + 100, f"{what}: work goes on")
    wait_until(lambda: query("SELECT counted_at > %s::timestamptz FROM idem_ring", (now,))
               == [(True,)], f"{what}: maintenance goes on")
    wait_until(lambda: query("SELECT idem_pack()") > [(0,)], f"{what}: packing goes on")
    print(f"{what}: the primary is {address()}")


def address():
    """The primary's, as its clients find it."""
    return query("SELECT host(inet_server_addr())")[0][0]


def set_up():
    os.makedirs(HISTORY)
    if IN_NETWORK:
        namespaces.build(NODES)
    with open(HOME + "/custom.conf", "w", encoding="utf-8") as conf, \
            open(SANDBOX / "load.conf", encoding="utf-8") as load:
        conf.write(load.read() + """
idem_inbox.naptime = 1s
idem_inbox.lease = 0
shared_buffers = 32MB
fsync = off
wal_retrieve_retry_interval = 500ms
wal_sender_timeout = 5s
""")
    etcds = [Etcd(name) for name in NODES]
    wait_until(lambda: any(etcd.leads() for etcd in etcds), "etcd has a leader")
    nodes = {name: Node(name) for name in NODES}
    wait_until(is_whole, "three nodes are running")
    query(storm.SETUP)
    query(WORK)
    for consumer in CONSUMERS:
        query("SELECT idem_register(%s, retention => '10 years')", (consumer,))
        query("INSERT INTO item SELECT %s, unnest(%s)",
              (consumer, [message_id(consumer, n) for n in range(10000)]))
    return etcds, nodes


def switch_over():
    old = primary()

    def switched():
        # Patroni may refuse at first: no standby is good enough yet
        now = primary()
        if now == old:
            ask(NODES[old], REST, "/switchover", {"leader": old})
        return now not in (None, old)
    wait_until(switched, "it has switched over")
    goes_on("switched over")


def wait_until_commits_wait():
    wait_until(lambda: query("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
               >= [(2,)], "commits wait for a standby")


def cut_primary_off(nodes, etcds):
    wait_until(is_whole, "a standby may take over")
    old = primary()
    namespaces.cut_off(NODES, old)
    wait_until_commits_wait()
    wait_until(lambda: address() != NODES[old], "it has failed over")
    goes_on("primary cut off, but not from its clients")

    # Patroni 3.0.2 may believe an etcd that lags behind, take the lock from the new
    # primary, and lose what that has committed: so it comes back after its etcd.
    nodes[old].process.kill()
    nodes[old].process.wait()
    namespaces.cut_off(NODES, old, "delete")
    newest = max(etcd.revision() for etcd in etcds)
    wait_until(lambda: all(etcd.revision() >= newest for etcd in etcds), "its etcd has caught up")
    nodes[old] = Node(old)
    wait_until(lambda: primary([old]) not in (None, old), "the old primary knows the new one")


def lose_primary(nodes):
    wait_until(is_whole, "a standby may take over")
    old = primary()
    # the last commits do not reach the standbys any more
    for pid, in query("SELECT pid FROM pg_stat_replication"):
        os.kill(pid, signal.SIGSTOP)
    wait_until_commits_wait()
    nodes[old].lose()
    wait_until(lambda: primary() not in (None, old), "it has failed over")
    del nodes[old]
    goes_on("primary lost")


def wait_until_primary_reads_etcd():
    since = time.time()

    def has_read(name):
        status = ask(NODES[name], REST, "/primary")
        return status is not None and status["dcs_last_seen"] > since
    wait_until(lambda: any(map(has_read, NODES)), "the primary has read from etcd")


def lose_etcd(etcds):
    leader = next(etcd for etcd in etcds if etcd.leads())
    leader.process.kill()
    wait_until(lambda: any(etcd.leads() for etcd in etcds if etcd is not leader),
               "etcd has a new leader")
    # If a request to etcd times out, Patroni restarts the primary in the background.
    # The first read after that may still come before the server stops.
    wait_until_primary_reads_etcd()
    wait_until_primary_reads_etcd()
    goes_on("etcd's leader lost")


def check_everything():
    end = storm.End("postgres", HISTORY)
    end.finish_prepared()
    end.work()
    assert end.findings == []
    assert query("""SELECT consumer, message_id, done, count(txn)
                    FROM item LEFT JOIN effect USING (consumer, message_id)
                    WHERE verb IS NULL OR verb = 'claim' GROUP BY 1, 2, 3
                    HAVING done <> count(txn) OR done > 1""") == []
    findings, _ = check.check(HISTORY)
    assert {kind: texts[:3] for kind, texts in findings.items() if texts} == {}


def test_what_sessions_were_told_holds_on_the_last_primary(monkeypatch, record_property):
    for name, value in {"PGHOST": ",".join(NODES.values()), "PGTARGETSESSIONATTRS": "read-write",
                        "PGCONNECT_TIMEOUT": "2",
                        "PGOPTIONS": "-c client_min_messages=error"}.items():
        monkeypatch.setenv(name, value)
    etcds, nodes = set_up()
    load = Load()
    try:
        goes_on("start")
        switch_over()
        if IN_NETWORK:
            cut_primary_off(nodes, etcds)
        else:
            record_property("note", "NOT tested with a primary that is cut off")
        lose_primary(nodes)
        lose_etcd(etcds)
    finally:
        statuses = load.stop()
    assert set(statuses) == {0}
    check_everything()
    for node in nodes.values():
        node.lose()
    for etcd in etcds:
        etcd.process.kill()
