"""Checks the histories of a storm.

Knows nothing of how idem_inbox works, only what it promises: per message and
consumer at most one claim that is committed until it is forgotten, none lost
that was acknowledged, each effect exactly once, and no answer that nothing
committed stands behind.
An unknown commit counts as either, until its effects tell which it was.

    check.py DIRECTORY
"""
import sys
from collections import Counter, defaultdict, namedtuple

import history

# What a client may be told. 40P01 is not among them: clients claim in the
# order of the keys.
EXPECTED = {
    "40001": "serialization", "55P03": "lock_timeout", "57014": "statement_timeout",
    "57P01": "terminated", "57P02": "crash", "57P03": "not yet up", "08006": "connection lost",
    "08000": "connection lost", "08003": "connection lost",
    "40P01 with pg_repack": "deadlock with pg_repack's cleanup"}
# What those who change an attempt may be told besides.
CHANGES = ("complete", "extend", "abandon")
EXPECTED_OF_CHANGES = {**EXPECTED, "P0002": "no record", "55000": "another attempt"}
# What those who claim nothing may be told besides.
EXPECTED_OF_OTHERS = {
    **EXPECTED_OF_CHANGES,
    "40P01": "maintenance may lose a deadlock",
    "42704": "somebody else was first", "42P01": "somebody else was first",
    "42P07": "somebody else was first", "42809": "somebody else was first"}

# After waiting this many nanoseconds for a standby, idem_seen() returns false.
SEEN_TIMEOUT = 10**9

Op = namedtuple("Op", "txn number verb consumer message answer attempt content undone start end")


class Transaction:
    def __init__(self, name):
        self.name = name
        self.ops = []
        self.how = None
        self.start = self.end = None        # of its end
        self.finishes = []
        self.sqlstate = None

    def fate(self):
        """committed, refused or unknown, by what clients were told"""
        if self.how not in ("prepared", "perhaps_prepared"):
            return self.how or "unknown"
        told = {verb for verb, how in self.finishes if how == "done"}
        if told:
            return "committed" if "COMMIT" in told else "refused"
        tried = {verb for verb, how in self.finishes if how == "unknown"}
        if not tried:
            # whatever is prepared is finished in the end
            return "refused" if self.how == "perhaps_prepared" else "unknown"
        return "unknown" if "COMMIT" in tried else "refused"


def succeeded(op):
    if op.verb in ("claim", "begin"):
        return op.answer == "claimed"
    return op.verb in ("takeover", "complete", "abandon", "forget") and op.answer is True


def is_effect(op):
    return succeeded(op) and not op.undone


class Check:
    def __init__(self, directory, database):
        self.directory, self.database = directory, database
        self.findings = defaultdict(list)
        self.figures = Counter()
        self.transactions = {}
        self.rows = defaultdict(Counter)
        self.final = defaultdict(dict)
        self.words = {}
        self.read()
        self.resolve()
        self.group()
        for key, events in self.events.items():
            self.check_key(key, events)
        self.check_answers()
        self.check_final()

    def found(self, kind, text):
        self.findings[kind].append(f"{self.database}: {text}")

    # Reading.

    def read(self):
        for line in history.lines(self.directory, self.database):
            getattr(self, "read_" + line[0])(*line[1:])

    def txn(self, name):
        return self.transactions.setdefault(name, Transaction(name))

    def read_T(self, name, _, ops):
        self.txn(name).ops = [Op(name, i, *op) for i, op in enumerate(ops)]

    def read_E(self, name, start, end, how, sqlstate):
        txn = self.txn(name)
        txn.start, txn.end, txn.how, txn.sqlstate = start, end, how, sqlstate
        self.figures["transactions " + how] += 1
        if sqlstate == "0A000" and any(op.answer == "mismatch" for op in txn.ops):
            # a mismatch notifies, and what notifies cannot be prepared
            self.figures["PREPARE refused for a mismatch"] += 1
            return
        allowed = EXPECTED_OF_CHANGES if txn.ops and txn.ops[-1].verb in CHANGES else EXPECTED
        self.told(sqlstate, allowed, f"{name} was told", words=self.words.get((name, sqlstate)))

    def read_W(self, name, sqlstate, message):
        self.words[name, sqlstate] = message

    def read_P(self, name, start, end, verb, how, sqlstate):
        txn = self.txn(name)
        txn.finishes.append((verb, how))
        if how == "done":
            txn.start, txn.end = start, end
        self.figures[f"{verb} PREPARED {how}"] += 1
        self.told(sqlstate, EXPECTED_OF_OTHERS, f"{verb} PREPARED {name} was told")

    def read_X(self, sqlstate, verb, message):
        allowed = EXPECTED_OF_OTHERS
        if verb in ("claim", "look", "idem_check", "idem_maintain"):
            allowed = EXPECTED
        elif verb == "idem_pack":
            # It holds a snapshot while it waits, which REINDEX CONCURRENTLY waits for.
            allowed = {*EXPECTED, "40P01"}
        self.told(sqlstate, allowed, f"{verb} was told", "others ", message)

    def read_O(self, key, what):
        self.found("a snapshot that misses or doubles a record", f"{key}: {what}")

    def read_N(self, what, count):
        self.figures[what] += count

    def read_F(self, number, consumer, message, answer):
        self.final[number][consumer, message] = answer

    def read_R(self, name, op, verb, consumer, message, attempt):
        self.rows[name][op, verb, consumer, message, attempt] += 1

    def told(self, sqlstate, allowed, text, who="", words=None):
        if sqlstate is None:
            return
        self.figures[f"{who}SQLSTATE {sqlstate}"] += 1
        if sqlstate not in allowed:
            self.found("an error that nobody caused", f"{text} {sqlstate} {words or ''}")

    # What became of each transaction, by its end and by its effects.

    def resolve(self):
        self.committed = {}
        for txn in self.transactions.values():
            fate = txn.fate()
            expected = Counter((op.number, op.verb, op.consumer, op.message, op.attempt)
                               for op in txn.ops if is_effect(op))
            rows = self.rows.pop(txn.name, Counter())
            if fate == "unknown" and (rows or expected):
                self.figures["unknown commits, done" if rows else "unknown commits, not done"] += 1
                fate = "committed" if rows else "refused"
            if fate == "committed" and rows != expected:
                for row in (expected - rows).elements():
                    self.found("an acknowledged effect that is lost", f"{txn.name} {row}")
                for row in (rows - expected).elements():
                    self.found("an effect that nobody was told of", f"{txn.name} {row}")
            elif fate == "refused" and rows:
                self.found("an effect of a refused transaction", f"{txn.name} {list(rows)}")
            self.committed[txn.name] = fate != "refused"
        for name in self.rows:
            self.found("an effect that nobody was told of", name)

    def group(self):
        """By key: the committed effects, and all answers."""
        self.events, self.answers = defaultdict(list), []
        for txn in self.transactions.values():
            for op in txn.ops:
                if isinstance(op.answer, str) and op.answer[0] == "!":
                    state = op.answer[1:]
                    if op.number < len(txn.ops) - 1 or state != txn.sqlstate:
                        self.told(state, EXPECTED_OF_CHANGES if op.verb in CHANGES else EXPECTED,
                                  f"{txn.name} {op.verb} was told",
                                  words=self.words.get((txn.name, state)))
                if op.message is not None:
                    self.answers.append(op)
                    if is_effect(op) and self.committed[txn.name]:
                        self.events[op.consumer, op.message].append(op)

        # where a message that was abandoned is not begun at attempt 1 again
        self.numbers_go_on = any(op.verb == "begin" and op.attempt > 1
                                 for events in self.events.values() for op in events)

    def began(self, op):
        """From when on an effect may have been committed."""
        return self.transactions[op.txn].start or op.end

    def ended(self, op):
        """Since when an effect was acknowledged; never, if that is not known."""
        txn = self.transactions[op.txn]
        return txn.end if txn.fate() == "committed" else float("inf")

    # The promises.

    def check_key(self, key, events):
        count = Counter(op.verb for op in events)
        finished = count["claim"] + count["complete"]
        given_up = count["abandon"] + count["forget"]
        if finished > 1 + count["forget"]:
            self.found("a message processed twice", self.story(key, events))
        if count["claim"] + count["begin"] > 1 + given_up:
            self.found("a message claimed twice", self.story(key, events))
        if given_up > count["claim"] + count["begin"]:
            self.found("an answer that nothing stands behind", "given up: " + self.story(key, events))
        attempts = Counter(op.attempt for op in events if op.verb in ("begin", "takeover"))
        if attempts and max(attempts.values()) > 1 + (
                0 if self.numbers_go_on else count["abandon"]):
            self.found("an attempt held twice", self.story(key, events))
        if given_up or finished > 1:
            return
        for late in events:
            if late.verb == "complete" and late.attempt is not None:
                for newer in events:
                    if newer.verb == "takeover" and newer.attempt > late.attempt and \
                            self.ended(newer) < late.start:
                        self.found("a fenced attempt completed", self.story(key, events))

    def story(self, key, events):
        return " ".join(key) + "".join(
            f"\n    {op.verb} by {op.txn}.{op.number} attempt {op.attempt}, {op.start} to {op.end}, "
            f"{self.transactions[op.txn].how} {self.ended(op)}"
            for op in sorted(events, key=lambda op: op.start))

    def check_answers(self):
        own = defaultdict(list)
        for op in self.answers:
            self.figures[f"{op.verb} {op.answer}"] += 1
            key = op.consumer, op.message
            check = getattr(self, f"check_{op.verb}", None)
            if check:
                check(op, key, self.events.get(key, ()), own[op.txn, key])
            own[op.txn, key].append(op)

    def check_claim(self, op, key, events, own):
        mine = self.backing(op, own)
        if op.answer == "claimed":
            done = [e for e in events if self.ended(e) < op.start]
            count = Counter(e.verb for e in done)
            abandons = sum(e.verb == "abandon" for e in events)
            forgets = sum(e.verb == "forget" for e in events)
            if count["claim"] + count["complete"] > forgets or \
                    count["claim"] + count["begin"] > abandons + forgets:
                self.found("a claim of what was acknowledged", self.story(key, [*events, op]))
            return
        if op.answer in ("busy", "mismatch") or op.answer[0] == "!":
            if op.answer == "mismatch":
                self.check_mismatch(op, key, events, mine)
            return
        wanted = ("claim", "complete") if op.answer == "duplicate" else ("begin", "takeover")
        if op.answer not in ("duplicate", "in_progress", "needs_reconciliation"):
            self.found("an answer that is none", f"{op.txn} {key} {op.answer}")
        if not self.is_backed(op, events, own, *wanted):
            self.found("an answer that nothing stands behind",
                       f"{op.answer} to {op.txn} " + self.story(key, events))

    check_begin = check_claim

    def backing(self, op, own):
        """What its own transaction has done and not, as far as is known, undone before."""
        return [o for o in own if succeeded(o) and (op.undone or not o.undone)]

    def is_backed(self, op, events, own, *verbs):
        return any(e.verb in verbs for e in self.backing(op, own)) or \
            any(e.verb in verbs and self.began(e) <= op.end for e in events)

    def is_acknowledged(self, op, events, *verbs):
        return any(e.verb in verbs and self.ended(e) < self.first(op) for e in events)

    def check_mismatch(self, op, key, events, mine):
        if not any(e.content not in (None, op.content) and e.verb in ("claim", "begin")
                   for e in (*events, *mine)):
            self.found("a mismatch that nothing stands behind", f"{op.txn} " + self.story(key, events))

    def check_seen(self, op, key, events, own):
        done = ("claim", "complete")
        if op.answer is True and not self.is_backed(op, events, own, *done):
            self.found("an answer that nothing stands behind",
                       f"seen, told {op.txn} " + self.story(key, events))
        if op.answer is False and op.end - op.start < SEEN_TIMEOUT and \
                self.is_acknowledged(op, events, *done) and \
                not self.is_backed(op, events, own, "forget"):
            self.found("a record that was lost for a while",
                       f"not seen by {op.txn} " + self.story(key, events))

    def check_forget(self, op, key, events, own):
        if op.answer is False and self.is_acknowledged(op, events, "claim", "begin") and \
                not self.is_backed(op, events, own, "abandon", "forget"):
            self.found("a record that was lost for a while",
                       f"not forgotten by {op.txn} " + self.story(key, events))

    def check_change(self, op, key, events, own):
        abandoned = self.is_backed(op, events, own, "abandon", "forget")
        # Without an attempt's number, a processed message may be another transaction's claim.
        claim_of_another = op.verb == "complete" and op.attempt is None and \
            self.is_backed(op, events, [], "claim", "complete")
        if op.answer == "!P0002" and not abandoned and not claim_of_another and \
                self.is_acknowledged(op, events, "claim", "begin"):
            self.found("a record that was lost for a while", f"{op.txn} " + self.story(key, events))
        if op.answer is False and not self.is_backed(op, events, own, "claim", "complete"):
            self.found("an answer that nothing stands behind",
                       f"completed already, told {op.txn} " + self.story(key, events))
        held = [e for e in events if e.verb in ("begin", "takeover") and e.attempt == op.attempt]
        if op.answer == "!55000" and not abandoned and self.is_acknowledged(op, held, "begin", "takeover") \
                and not self.is_backed(op, events, own, "claim", "complete") \
                and not any(e.attempt > op.attempt for e in (*events, *own)
                            if e.verb == "takeover" and e.answer is True):
            self.found("a holder that was refused", f"{op.txn} attempt {op.attempt} of "
                       + self.story(key, events))

    check_complete = check_extend = check_change

    def first(self, op):
        """The start of its transaction's first statement, whose snapshot it may go by."""
        return min(o.start for o in self.transactions[op.txn].ops)

    def check_final(self):
        for number, answers in self.final.items():
            for key, answer in answers.items():
                count = Counter(e.verb for e in self.events.get(key, ()))
                if count["claim"] + count["begin"] <= count["abandon"] + count["forget"]:
                    expected = ("claimed",)
                elif count["claim"] + count["complete"] > count["forget"]:
                    expected = ("duplicate",)
                elif count["claim"] + count["complete"]:
                    expected = ("duplicate", "in_progress", "needs_reconciliation")
                else:
                    expected = ("in_progress", "needs_reconciliation")
                if answer not in expected:
                    self.found("a final claim with another answer", f"pass {number}: {answer} for "
                               + self.story(key, self.events.get(key, ())))
            for key in self.events.keys() - answers.keys():
                self.found("a key that was not claimed in the end", f"{number} {key}")
            self.figures["final claims"] += len(answers)
        if self.transactions and not self.final:
            self.found("a key that was not claimed in the end", "none was")


KINDS = (
    "a message processed twice", "a message claimed twice", "an attempt held twice",
    "a fenced attempt completed", "a claim of what was acknowledged",
    "an acknowledged effect that is lost", "an effect of a refused transaction",
    "an effect that nobody was told of", "an answer that nothing stands behind",
    "an answer that is none", "a mismatch that nothing stands behind",
    "a record that was lost for a while", "a holder that was refused",
    "a snapshot that misses or doubles a record",
    "a final claim with another answer", "a key that was not claimed in the end",
    "an error that nobody caused")


def check(directory):
    """Findings by kind, and figures, of all databases."""
    findings, figures = {kind: [] for kind in KINDS}, Counter()
    for database in history.databases(directory):
        one = Check(directory, database)
        for kind, texts in one.findings.items():
            findings[kind] += texts
        figures += one.figures
    return findings, figures


if __name__ == "__main__":
    findings, figures = check(sys.argv[1])
    for what, count in sorted(figures.items()):
        print(f"# {count:9d} {what}")
    for kind, texts in findings.items():
        print(f"{'not ok' if texts else 'ok'} - never {kind}")
        for text in texts[:5]:
            print("#   ", text.replace("\n", "\n#"))
    sys.exit(any(findings.values()))
