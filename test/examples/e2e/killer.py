"""Kills consumers under load: during their work, and while their COMMIT is on its way.

That commit succeeds, but the acknowledgement is never sent. Triggers make some of the work and
some of the commits wait until the killer has seen them.
"""
from databases import connect

# Of each consumer's messages, about so many wait at each of the two points.
WAITING = 20

TRIGGERS = """
    CREATE TABLE seen (pid int, xact_start timestamptz, kind text);
    CREATE TABLE share (consumer text, waiting float);
    CREATE FUNCTION wait_to_be_seen() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN
        IF random() < (SELECT waiting FROM share WHERE consumer = NEW.consumer) THEN
            WHILE NOT EXISTS (
                SELECT FROM seen WHERE kind = 'stop'
                    OR (pid, xact_start, kind) = (pg_backend_pid(), now(), TG_NAME::text))
            LOOP
                PERFORM pg_sleep(0.05);
            END LOOP;
        END IF;
        RETURN NEW;
    END $$;
    CREATE TRIGGER work BEFORE INSERT ON reservation
        FOR EACH ROW EXECUTE FUNCTION wait_to_be_seen();
    CREATE CONSTRAINT TRIGGER commit AFTER INSERT ON reservation
        DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION wait_to_be_seen()"""


class Killer:
    """Create it before the consumers start, so that no work escapes the triggers.

    orders: how many each consumer will process, by name.
    """

    def __init__(self, orders, kills_per_point):
        self._wanted = kills_per_point
        self._kills = {(name, kind): 0 for name in orders for kind in ("work", "commit")}
        self.reconnect()
        self._database.execute(TRIGGERS)
        for name, count in orders.items():
            self._database.execute("INSERT INTO share VALUES (%s, %s)", [name, WAITING / count])

    def reconnect(self):
        self._database = connect()

    def step(self, consumers):
        """Kills or releases those that wait, and starts those that have ended."""
        by_application = {consumer.application: consumer for consumer in consumers}
        for pid, xact_start, application, query in self._database.rows(
                """SELECT pid, xact_start, application_name, query FROM pg_stat_activity
                   WHERE wait_event = 'PgSleep'"""):
            last_statement = query.rstrip("; \n").rpartition(";")[2]
            kind = "commit" if last_statement.lstrip().upper().startswith("COMMIT") else "work"
            consumer = by_application.get(application)
            if consumer and self._kills[consumer.name, kind] < self._wanted:
                consumer.kill()
                self._kills[consumer.name, kind] += 1
            self._database.execute("INSERT INTO seen VALUES (%s, %s, %s)", [pid, xact_start, kind])
        for consumer in consumers:
            consumer.revive()

    def stop(self):
        """Returns the consumers and points at which there was no kill."""
        self._database.execute("INSERT INTO seen (kind) VALUES ('stop')")
        self._database.execute("DROP FUNCTION wait_to_be_seen CASCADE")
        return [point for point, kills in self._kills.items() if kills == 0]
