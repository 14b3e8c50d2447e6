"""A session that claims: random transactions, and a history of what it was told."""
import hashlib
import random
import time

import psycopg2

from history import Writer
from session import Session, now, sqlstate

# A consumer's messages have ids of one form, so that their order is known.
CONSUMERS = ("mail", "pay", "stock")
NEW_MESSAGES_A_SECOND = 25
HOT = 40

ISOLATION = ["READ COMMITTED"] * 3 + ["REPEATABLE READ", "SERIALIZABLE"]


def message_id(consumer, number):
    if consumer == "stock":
        return f"0192f0c1-0000-7000-8000-{number:012x}"
    return f"{consumer}-{number:09d}"


def fingerprint(message, content):
    return content and hashlib.sha256((message + content).encode()).digest()[:16]


class Client:
    def __init__(self, directory, database, number, seed, started, over, repacked=False,
                 forgets=False):
        self.repacked, self.forgets = repacked, forgets
        self.name = f"client{number}"
        self.random = random.Random(f"{seed} {database} {number}")
        self.history = Writer(directory, database, self.name)
        self.session = Session(database, self.name, over, (
            "SET lock_timeout = '2s'", "SET statement_timeout = '30s'"))
        self.started = started
        self.database = database
        self.transactions = 0
        self.is_unfinished = False
        self.held = []

    def work(self):
        while not self.session.over():
            if self.session.ready():
                self.transaction()
        self.session.close()

    # What to do.

    def number(self):
        """Of a message: the newest, which the clock makes all meet, a new one, or any."""
        head = int((time.monotonic() - self.started) * NEW_MESSAGES_A_SECOND) + HOT
        lowest = self.random.choice((head, head, head - HOT, head - HOT, 0))
        return self.random.randint(lowest, head)

    def verb(self, consumer):
        two_phase = {"stock": 0.05, "mail": 0.4, "pay": 0.9}[consumer]
        if self.forgets and self.random.random() < 0.05:
            return "forget"
        if self.random.random() > two_phase:
            return "claim"
        return self.random.choice(("begin", "begin", "takeover", "takeover", "extend", "complete",
                                   "complete", "abandon", "seen"))

    def plan(self):
        """Steps in the order of their keys, so that no two sessions deadlock."""
        if self.random.random() < 0.03:
            return [("takeover_next", self.random.choice(CONSUMERS), None, None)]
        if self.held and self.random.random() < 0.2:
            consumer, message, attempt = self.held.pop(self.random.randrange(len(self.held)))
            verb = self.random.choice(("complete", "complete", "complete", "extend", "abandon"))
            return [(verb, consumer, message, attempt)]
        steps = []
        for consumer in sorted(self.random.sample(CONSUMERS, self.random.choice((1, 1, 1, 2, 3)))):
            if self.random.random() < 0.3:
                first = self.number()
                numbers = [max(0, first - self.random.randint(0, 20))
                           for _ in range(self.random.randint(1, 12))]
                steps.append(("claim_many", consumer, [message_id(consumer, n) for n in numbers], None))
                continue
            numbers = {self.number() for _ in range(self.random.choice((1, 1, 2, 3)))}
            for number in sorted(numbers):
                attempt = self.random.choice((None, 1, 1, 1, 2, 3))
                steps.append((self.verb(consumer), consumer, message_id(consumer, number), attempt))
                if steps[-1][0] == "begin" and self.random.random() < 0.4:
                    # in the transaction that has just inserted the record
                    steps.append(("complete", consumer, message_id(consumer, number), 1))
        return steps

    def content(self):
        return self.random.choice((None, *["right"] * 10, "wrong"))

    def max_wait(self):
        return self.random.choice((None, None, "0", f"{self.random.randint(1, 200)} ms"))

    def lease(self):
        return self.random.choice(("0", "0", "5 ms", "50 ms", "1 hour"))

    # How it is done, and what it is told.

    def transaction(self):
        self.transactions += 1
        self.txn = f"{self.name}.{self.transactions}"
        self.ops = []
        start = now()
        try:
            self.run("BEGIN ISOLATION LEVEL " + self.random.choice(ISOLATION))
            self.steps(self.plan())
            # The step "complete" may have completed a claim by its id.
            self.is_unfinished = (self.holds_claim() and self.random.random() < 0.02
                                  and all(op[0] != "complete" for op in self.ops))
            if self.holds_claim() and not self.is_unfinished:
                self.run("SELECT idem_finish('1'::jsonb)" if self.random.random() < 0.2
                         else "SELECT idem_complete()")
        except psycopg2.Error as error:
            self.end(start, start, "refused", error)
            if not self.session.lost():
                self.run_quietly("ROLLBACK")
            return
        self.finish(start)

    def holds_claim(self):
        return any(op[0] == "claim" and op[3] == "claimed" and not op[6] for op in self.ops)

    def run_quietly(self, sql):
        try:
            self.run(sql)
        except psycopg2.Error:
            pass

    def steps(self, steps):
        if self.random.random() < 0.15:
            # all of it in vain, then once more
            self.guarded(steps, "ROLLBACK TO")
        for step in steps:
            if step[0] in ("complete", "extend", "abandon") or self.random.random() < 0.1:
                self.guarded([step])
            else:
                self.step(*step)
            if self.random.random() < 0.05:
                time.sleep(self.random.random() * 0.02)

    def undo(self, first):
        for op in self.ops[first:]:
            op[6] = True

    def guarded(self, steps, end="RELEASE"):
        """In a savepoint; an error that the transaction survives is an answer.

        Not one in another: PostgreSQL lets who waits for a savepoint that was
        released wait for the whole transaction, though one around it is rolled
        back; that transaction may come to wait in its turn.
        """
        first = len(self.ops)
        self.run("SAVEPOINT guard")
        try:
            for step in steps:
                self.step(*step)
        except psycopg2.Error:
            if self.session.lost():
                raise
            end = "ROLLBACK TO"
        self.run(end + " SAVEPOINT guard")
        if end == "ROLLBACK TO":
            self.undo(first)

    def step(self, verb, consumer, message, attempt):
        start = now()
        try:
            getattr(self, verb)(start, consumer, message, attempt)
        except psycopg2.Error as error:
            self.note(verb, consumer, message if isinstance(message, str) else None,
                      "!" + sqlstate(error), attempt, None, start)
            self.write_words(error)
            raise

    def run(self, *statement):
        try:
            return self.session.run(*statement)
        except psycopg2.Error as error:
            error.caused_by_repack = self.deadlocked_with_repack(error)
            raise

    def deadlocked_with_repack(self, error):
        """ROLLBACK TO releases the table's lock, but not that of the sequence used by
        pg_repack's trigger.  Its cleanup needs both, so the next write can deadlock."""
        return (self.repacked and error.pgcode == "40P01" and any(op[6] for op in self.ops)
                and "AccessExclusiveLock on relation" in error.diag.message_detail)

    def write_words(self, error):
        self.history.write("W", self.txn, sqlstate(error), str(error).split("\n")[0])

    def note(self, verb, consumer, message, answer, attempt, content, start):
        self.ops.append([verb, consumer, message, answer, attempt, content, False, start, now()])
        return len(self.ops) - 1

    def effect(self, op):
        """The work, of which a constraint must not be the guard."""
        verb, consumer, message, _, attempt = self.ops[op][:5]
        self.run("INSERT INTO effect VALUES (%s, %s, %s, %s, %s, %s)",
                 (self.txn, op, verb, consumer, message, attempt))

    def claim(self, start, consumer, message, _):
        content = self.content()
        arguments = (message, consumer, fingerprint(message, content), self.max_wait())
        if self.random.random() < 0.3:
            # claim and work in one statement
            (answer,), = self.run(
                """WITH claim AS MATERIALIZED
                        (SELECT idem_claim(%s, %s, %s, %s) AS outcome),
                   work AS (INSERT INTO effect SELECT %s, %s, 'claim', %s, %s, NULL
                            FROM claim WHERE outcome = 'claimed')
                   SELECT outcome FROM claim""",
                arguments + (self.txn, len(self.ops), consumer, message))
            self.note("claim", consumer, message, answer, None, content, start)
            return
        (answer,), = self.run("SELECT idem_claim(%s, %s, %s, %s)", arguments)
        op = self.note("claim", consumer, message, answer, None, content, start)
        if answer == "claimed":
            self.effect(op)

    def claim_many(self, start, consumer, messages, _):
        contents = [self.content() for _ in messages]
        fingerprints = [fingerprint(m, c) for m, c in zip(messages, contents)]
        answers = self.run("SELECT * FROM idem_claim_many(%s, %s, %s::bytea[], %s)",
                           (messages, consumer, fingerprints, self.max_wait()))
        claimed = []
        for message, content, (told, answer) in zip(messages, contents, answers, strict=True):
            op = self.note("claim", consumer, message, answer, None, content, start)
            if told != message:
                self.ops[op][3] = "another message: " + told
            if answer == "claimed":
                claimed.append((op, message))
        if claimed:
            self.run("""INSERT INTO effect SELECT %s, op, 'claim', %s, message, NULL
                        FROM unnest(%s::int[], %s::text[]) AS _(op, message)""",
                     (self.txn, consumer, [c[0] for c in claimed], [c[1] for c in claimed]))

    def begin(self, start, consumer, message, _):
        content = self.content()
        (answer, *attempt), = self.run(
            "SELECT * FROM idem_begin(%s, %s, %s, %s, %s)",
            (message, consumer, fingerprint(message, content), self.lease(), self.max_wait()))
        claimed = answer == "claimed"
        attempt = (attempt[0] if attempt else 1) if claimed else None
        op = self.note("begin", consumer, message, answer, attempt, content, start)
        if claimed:
            self.effect(op)

    def takeover(self, start, consumer, message, _):
        (attempt,), = self.run("SELECT idem_takeover(%s, %s, %s)", (message, consumer, self.lease()))
        op = self.note("takeover", consumer, message, attempt is not None, attempt, None, start)
        if attempt is not None:
            self.effect(op)

    def takeover_next(self, start, consumer, *_):
        rows = self.run("SELECT message_id, attempt FROM idem_takeover_next(%s, %s, %s)",
                        (consumer, self.random.randint(1, 3), self.lease()))
        for message, attempt in rows:
            self.effect(self.note("takeover", consumer, message, True, attempt, None, start))

    def extend(self, start, consumer, message, attempt):
        self.run("SELECT idem_extend(%s, %s, %s, %s)", (message, consumer, self.lease(), attempt))
        self.note("extend", consumer, message, True, attempt, None, start)

    def complete(self, start, consumer, message, attempt):
        self.change("complete", "SELECT idem_complete(%s, %s, '{\"done\": true}', %s)",
                    start, consumer, message, attempt)

    def abandon(self, start, consumer, message, attempt):
        self.change("abandon", "SELECT idem_abandon(%s, %s, %s)", start, consumer, message, attempt)

    def forget(self, start, consumer, message, _):
        (answer,), = self.run("SELECT idem_forget(%s, %s)", (message, consumer))
        op = self.note("forget", consumer, message, answer, None, None, start)
        if answer:
            self.effect(op)

    def change(self, verb, sql, start, consumer, message, attempt):
        (answer,), = self.run(sql, (message, consumer, attempt))
        op = self.note(verb, consumer, message, answer, attempt, None, start)
        if answer:
            self.effect(op)

    def seen(self, start, consumer, message, _):
        (answer,), = self.run("SELECT idem_seen(%s, %s)", (message, consumer))
        self.note("seen", consumer, message, answer, None, None, start)

    # How it ends.

    def end(self, start, last, how, error=None):
        if last == start:
            self.history.write("T", self.txn, start, self.ops)
        if error:
            self.write_words(error)
        self.history.write("E", self.txn, last, now(), how, error and sqlstate(error))

    def finish(self, start):
        roll = self.random.random()
        self.history.write("T", self.txn, start, self.ops)
        last = now()
        if roll < 0.01:
            self.session.close()
            self.end(start, last, "refused")
            return
        verb, how, unknown = ("COMMIT", "committed", "unknown")
        if roll < 0.08:
            verb, how, unknown = ("ROLLBACK", "refused", "refused")
        elif roll < 0.12:
            verb, how, unknown = (f"PREPARE TRANSACTION '{self.database}.{self.txn}'", "prepared",
                                  "perhaps_prepared")
        try:
            self.run(verb)
        except psycopg2.Error as error:
            if self.session.lost():
                self.end(start, last, unknown, error)
            elif self.is_unfinished and error.pgcode == "2D000":
                self.end(start, last, "refused")
                self.history.write("N", "unfinished claims refused", 1)
            else:
                self.end(start, last, "refused", error)
                self.run_quietly("ROLLBACK")
            return
        self.end(start, last, how)
        if self.is_unfinished and verb != "ROLLBACK":
            self.history.write("O", self.txn, "ended well without idem_complete()")
        if how == "committed":
            self.hold()

    def hold(self):
        """Remember the attempts that are this session's now."""
        for verb, consumer, message, _, attempt, _, undone, _, _ in self.ops:
            if attempt is not None and verb in ("begin", "takeover") and not undone:
                self.held.append((consumer, message, attempt))
        del self.held[:-20]
