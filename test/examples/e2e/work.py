"""The reservations that a consumer has made, and a way to hold up its commits."""
import json

from databases import connect
from waiting import wait_until

# A commit waits while a test holds this advisory lock.
COMMIT_LOCK = 24


def order_body(order, title="Dune", **fields):
    return json.dumps({**fields, "data": {"order_id": order, "title": title, "copies": 2}})


class Work:
    def __init__(self, consumer):
        self.consumer = consumer
        self.database = connect()
        self.database.execute(
            f"""CREATE FUNCTION wait_for_release() RETURNS trigger LANGUAGE plpgsql AS $$
                BEGIN PERFORM pg_advisory_xact_lock_shared({COMMIT_LOCK}); RETURN NULL; END $$;
                CREATE CONSTRAINT TRIGGER held AFTER INSERT ON reservation
                DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION wait_for_release()""")

    def row(self, query, *values):
        """The query's first parameter is the consumer."""
        return self.database.row(query, self.consumer, *values)

    def value(self, query, *values):
        return self.row(query, *values)[0]

    def effects(self):
        """Returns the numbers of reservations and of orders."""
        return self.row(
            "SELECT count(*), count(DISTINCT order_id) FROM reservation WHERE consumer = %s")

    def done(self, order):
        return self.value(
            "SELECT count(*) FROM reservation WHERE consumer = %s AND order_id = %s", order)

    def await_order(self, order):
        wait_until(lambda: self.done(order), f"order {order} is processed")

    def duplicates(self):
        return self.value("SELECT coalesce(max(duplicate), 0) FROM idem_stats WHERE consumer = %s")

    def hold(self):
        self.database.execute("SELECT pg_advisory_lock(%s)", [COMMIT_LOCK])

    def await_commit(self):
        """Returns the application name of a session whose commit is held."""
        def waiting():
            return self.database.row(
                "SELECT application_name FROM pg_stat_activity WHERE wait_event = 'advisory'")

        wait_until(waiting, "a commit is held")
        return waiting()[0]

    def release(self):
        self.database.execute("SELECT pg_advisory_unlock(%s)", [COMMIT_LOCK])

    def lose_acknowledgement(self, consumers, send):
        """Sends a message, and kills its consumer in a commit that succeeds."""
        before = self.effects()[0]
        self.hold()
        send()
        application = self.await_commit()
        next(each for each in consumers if each.application == application).kill()
        self.release()
        wait_until(lambda: self.effects()[0] > before, "the killed consumer has committed")
