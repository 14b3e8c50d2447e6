"""A standby, a subscriber and a decoding slot, compared with the primary row by row."""
import multiprocessing
import re
from collections import Counter

import psycopg2

from decoding import Slot
from others import RECORD_TABLES
from server import Server, command
from session import Session

TABLES = """SELECT c.relname FROM pg_extension e JOIN pg_class c ON c.oid = ANY (e.extconfig)
            WHERE e.extname = 'idem_inbox' AND c.relkind = 'r' UNION ALL SELECT 'effect'"""
MARKER = "CREATE TABLE marker (number serial)"
APPLY_ERROR = re.compile(
    r"ERROR: .*\n(?:(?:.*(?:DETAIL|HINT): |\t).*\n)*.*processing remote data.*")


class Standby(Server):
    """The primary's synchronous standby."""

    def __init__(self, sandbox: str, conf: str, primary: Server) -> None:
        self.primary = primary
        super().__init__(sandbox, conf, "standby")
        primary.execute("ALTER SYSTEM SET synchronous_standby_names = 'standby'")
        primary.execute("SELECT pg_reload_conf()")
        self.wait_until(self.is_synchronous, "the standby does not connect")

    def create(self) -> None:
        command("pg_basebackup", "-D", self.data, "-h", self.primary.directory, "--no-sync",
                "--checkpoint=fast", "--write-recovery-conf", "--create-slot", "--slot=standby",
                "-T", f"{self.primary.directory}/space={self.directory}/space")

    def is_synchronous(self) -> bool:
        try:
            return bool(self.primary.execute(
                "SELECT 1 FROM pg_stat_replication WHERE sync_state = 'sync'"))
        except psycopg2.Error:
            return False

    def interrupt(self) -> None:
        """Crash, and stay down until a commit is seen waiting."""
        self.stop("immediate")
        try:
            self.wait_until(lambda: self.primary.execute(
                "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
                " AND backend_xid IS NOT NULL"), "no commit waits for the standby")
        finally:
            self.start()


class Replicas:
    """The copies of one database during one round."""

    def __init__(self, standby: Standby, subscriber: Server, database: str, schema: str) -> None:
        self.primary, self.standby, self.subscriber = standby.primary, standby, subscriber
        self.database = database
        self.findings: list[str] = []
        self.figures: Counter[str] = Counter()
        self.tables = [name for (name,) in self.primary.execute(TABLES, database)]
        self.primary.execute(f"{MARKER}; CREATE PUBLICATION storm FOR TABLES IN SCHEMA public",
                             database)
        subscriber.execute(f"CREATE DATABASE {database}")
        self.primary.execute("SELECT pg_create_logical_replication_slot('storm', 'pgoutput')",
                             database)
        # One transaction, so that the subscriber's maintenance is paused from the start.
        subscriber.execute(f"{schema}; {MARKER}; CREATE SUBSCRIPTION storm CONNECTION %s"
                           " PUBLICATION storm WITH (create_slot = false)", database,
                           (f"host={self.primary.directory} dbname={database}",))
        subscriber.wait_until(lambda: not subscriber.execute(
            "SELECT 1 FROM pg_subscription_rel WHERE srsubstate <> 'r'", database),
            "the subscriber does not copy the tables")
        self.slot = Slot(self.primary, database, self.findings, self.figures)

    def compare(self) -> None:
        """Compare all copies while the background worker is locked out."""
        session = Session(self.database, "compare", multiprocessing.RawValue("b", 0))
        session.connect()
        self.primary.wait_until(lambda: self.lock_tables(session), "the tables stay locked")
        (marker,) = self.primary.execute("INSERT INTO marker DEFAULT VALUES RETURNING number",
                                         self.database)
        self.slot.compare()
        for server in (self.standby, self.subscriber):
            self.compare_server(server, marker)
        session.close()

    def lock_tables(self, session: Session) -> bool:
        try:
            session.run(f"BEGIN; LOCK {', '.join(self.tables)} IN SHARE MODE NOWAIT")
        except psycopg2.errors.LockNotAvailable:
            session.run("ROLLBACK")
            return False
        return True

    def apply_errors(self, server: Server) -> list[str]:
        """A subscriber retries a failed change forever, so waiting for it is pointless."""
        with open(server.log, errors="replace") as log:
            return APPLY_ERROR.findall(log.read())

    def has_marker(self, server: Server, marker: tuple[int]) -> bool:
        try:
            return marker in server.execute("TABLE marker", self.database)
        except psycopg2.Error:
            # A lagging standby may not have the table yet.
            return False

    def compare_server(self, server: Server, marker: tuple[int]) -> None:
        server.wait_until(lambda: self.has_marker(server, marker) or self.apply_errors(server),
                          f"the {server.name} does not catch up")
        if errors := self.apply_errors(server):
            self.findings.append(f"the {server.name} could not apply a change: {errors[0]}")
            return
        for table in self.tables:
            query = f"SELECT to_jsonb(t)::text FROM {table} t"
            expected, actual = (Counter(s.execute(query, self.database))
                                for s in (self.primary, server))
            kind = "records" if table in RECORD_TABLES else "other rows"
            self.figures[f"{server.name}: {kind} compared"] += actual.total()
            if actual != expected:
                self.findings.append(
                    f"{self.database}: {table} on the {server.name} lacks "
                    f"{list(expected - actual)[:3]} and adds {list(actual - expected)[:3]}")

    def close(self) -> None:
        """Drop the slots, so that they retain no more than one round of WAL."""
        self.slot.drop()
        self.subscriber.execute("DROP SUBSCRIPTION storm", self.database)
        self.subscriber.execute(f"DROP DATABASE {self.database} WITH (FORCE)")
