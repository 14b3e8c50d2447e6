"""Messages that fail and come back: by a retry, or from the broker after forgetting."""
import time

from others import RETRIED, Other

SETUP = f"CREATE TABLE retried (message_id text); SELECT idem_register('{RETRIED}', '10 years')"
WORK = "INSERT INTO retried SELECT %(id)s WHERE {} = 'claimed'"
# A record says "processed" exactly if the work was done, once, and no letter is open.
DISAGREEMENTS = f"""
    SELECT message_id, sum(work), sum(record), sum(letter)
    FROM (SELECT message_id, 1 AS work, 0 AS record, 0 AS letter FROM retried
          UNION ALL SELECT message_id::text, 0, 1, 0 FROM idem_inbox
          WHERE consumer = '{RETRIED}' AND state = 'completed' AND NOT dead_letter
          UNION ALL SELECT message_id::text, 0, 0, (settled_at IS NULL)::int
          FROM idem_letter) AS every
    GROUP BY 1 HAVING sum(work) <> sum(record) OR sum(work) + sum(letter) <> 1"""


class Retrier(Other):
    """Fails, retries, redelivers and replays the same few messages as its twins."""
    setup = ("SET lock_timeout = '2s'",)

    def turn(self):
        number = int(time.monotonic() * 2) - self.random.randint(0, 6)
        message = {"id": f"r-{number}", "c": RETRIED}
        verb = self.random.choice(("fail", "fail", "fail", "retry", "copy", "replay", "replay"))
        if verb == "fail":
            self.note("letters stored",
                      "SELECT 1 WHERE idem_fail(%(id)s, %(c)s, 'down', 'x')", message)
        elif verb == "replay":
            self.note("letters replayed",
                      "SELECT 1 WHERE idem_settle(%(id)s, %(c)s, 'letter', 'replay')", message)
        elif verb == "copy":
            self.process("copies processed", "idem_claim(%(id)s, %(c)s)", message)
        else:
            due = self.attempt("claim", "SELECT message_id FROM idem_retry_take(%(c)s, 2, '0')",
                               message)
            for (letter,) in due or ():
                self.process("retries processed", "idem_claim_retry(%(id)s, %(c)s)",
                             {**message, "id": letter})
        self.pause(0.05)

    def note(self, what, sql, message):
        if not self.session.lost():
            self.count(what, len(self.attempt("claim", sql, message) or ()))

    def process(self, what, claim, message):
        self.note(what, WORK.format(claim) + " RETURNING pg_sleep(0.02), idem_complete()", message)
