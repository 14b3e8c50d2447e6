"""Ordering keys, from a request's transaction through two relays to a consumer with keys."""
import time
from uuid import uuid4

from others import Other
from server import TIMEOUT

KEYS = ["refused", *"abcdefghij"]
SETUP = f"""
    CREATE EXTENSION idem_inbox;
    CREATE TABLE account AS SELECT unnest(ARRAY{KEYS}) AS key, 0 AS version;
    CREATE TABLE written (token text, key text, version int);
    CREATE TABLE handled (token text, turn serial);
    SELECT idem_register(name, '10 years'), idem_set_schedule(name, '10 ms', '10 ms')
    FROM unnest(ARRAY['web', 'billing']) name"""
SEND = "SELECT idem_enqueue_text('web', 'out', %(token)s, NULL, %(key)s)"
WRITE = """
    WITH changed AS (UPDATE account SET version = version + 1 WHERE key = %(key)s RETURNING *)
    INSERT INTO written SELECT %(token)s, * FROM changed"""
HANDLE = """
    WITH claim AS (SELECT {} AS outcome),
         work AS (INSERT INTO handled SELECT %(token)s FROM claim WHERE outcome = 'claimed'
                  RETURNING idem_complete())
    SELECT outcome::text FROM claim"""
STORE = "SELECT idem_set_key(%(id)s, 'billing', %(key)s) WHERE {}"
IS_DRAINED = """
    SELECT NOT EXISTS (SELECT FROM idem_outbox WHERE ordering_key <> 'refused')
           AND NOT EXISTS (SELECT FROM idem_keyed_letters)"""
# Each key's messages were handled once, in the order of their transactions' writes.
DISAGREEMENTS = """
    SELECT * FROM (SELECT key, version, turn,
                          row_number() OVER (PARTITION BY key ORDER BY turn) AS arrival
                   FROM written FULL JOIN handled USING (token)) AS every
    WHERE CASE key WHEN 'refused' THEN turn IS NOT NULL
                   ELSE turn IS NULL OR version IS DISTINCT FROM arrival END"""


class Request(Other):
    """Half of them send before they write, as under an ORM that flushes late."""

    def turn(self):
        steps = self.random.sample([SEND, WRITE, "SELECT pg_sleep(random() / 100)"], 3)
        values = {"token": uuid4().hex, "key": self.random.choice(KEYS)}
        if self.attempt("claim", ";".join(steps), values) is not None:
            self.count("keyed messages sent")
        self.pause(0.05)


class Relay(Other):
    """Its broker hands each message straight to the consumer. All three fail now and then."""

    def turn(self):
        leased = self.attempt("claim", """
            SELECT id::text, try, ordering_key, convert_from(body, 'UTF8')
            FROM idem_unsent_lease('web', 5, lease => '500 ms')""") or []
        self.random.shuffle(leased)
        for row in leased:
            if self.session.lost() or self.happens():  # as if it had been killed
                return
            self.publish(dict(zip(("id", "try", "key", "token"), row, strict=True)))
        if not self.session.lost():
            self.retry()
        if not leased:
            self.pause(0.05)

    def publish(self, message):
        if message["key"] == "refused" or self.happens():
            self.count("publishes refused")
            self.attempt("claim", "SELECT idem_unsent_report('web', %(id)s, %(try)s, 'no',"
                                  " %(key)s <> 'refused')", message)
        elif self.consume(message):
            self.attempt("claim", "SELECT idem_sent(ARRAY[%(id)s::uuid])", message)

    def consume(self, message):
        """Returns whether the message is processed or stored."""
        store = "idem_fail(%(id)s, 'billing', 'down', convert_to(%(token)s, 'UTF8'))"
        if not self.happens():
            claim = "idem_claim_in_order(%(id)s, 'billing', %(key)s)"
            rows = self.attempt("claim", HANDLE.format(claim), message)
            if rows != [("out_of_order",)]:
                return rows in ([("claimed",)], [("duplicate",)])
            self.count("keyed messages held behind a failure")
            store = "idem_receive(%(id)s, 'billing', convert_to(%(token)s, 'UTF8'))"
        return self.attempt("claim", STORE.format(store), message) is not None

    def retry(self):
        for message_id, token in self.attempt("claim", """
                SELECT message_id, convert_from(body, 'UTF8')
                FROM idem_retry_take('billing', 5, '500 ms')""") or ():
            if not self.session.lost():
                self.attempt("claim", HANDLE.format("idem_claim_retry(%(id)s, 'billing')"),
                             {"id": message_id, "token": token})

    def happens(self):
        return self.random.random() < 0.02

    def drain(self):
        """After the storm. Returns what is wrong."""
        self.session.connect()
        deadline = time.monotonic() + TIMEOUT
        while self.run(IS_DRAINED) != [(True,)] and time.monotonic() < deadline:
            self.turn()
        rows = self.run(DISAGREEMENTS)
        self.session.close()
        return [f"{len(rows)} lost, doubled or out of order, such as {rows[:3]}"] if rows else []
