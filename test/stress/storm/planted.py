"""Histories with one fault each, which the checker must find, and one without."""
import sys
import tempfile

import check
from history import Writer

KEY = ("pay", "m-1")


def transaction(name, at, *ops, how="committed", rows=True, sqlstate=None):
    """Its lines; an op is (verb, answer[, attempt[, content]]), one after the other from AT on."""
    full = []
    for i, (verb, answer, *rest) in enumerate(ops):
        attempt, content = (*rest, None, None)[:2]
        full.append([verb, *KEY, answer, attempt, content, False, at + i, at + i])
    end = at + len(ops)
    lines = [("T", name, at, full), ("E", name, end, end + 1, how, sqlstate)]
    if rows:
        lines += [("R", name, i, op[0], *KEY, op[4]) for i, op in enumerate(full)
                  if op[3] is True and op[0] != "seen" or op[3] == "claimed"]
    return lines


def final(answer):
    return [("F", 1, *KEY, answer)]


CLAIM = transaction("a.1", 10, ("claim", "claimed", None, "right"))
BEGIN = transaction("a.1", 10, ("begin", "claimed", 1))
TAKEOVER = transaction("b.1", 20, ("takeover", True, 2))
FORGET = transaction("f.1", 20, ("forget", True))
AGAIN = transaction("g.1", 30, ("claim", "claimed"))
LOST = transaction("c.1", 30, ("complete", "!P0002", 1), how="refused", sqlstate="P0002")

SOUND = (
    transaction("0.1", 1, ("claim", "claimed"), how="unknown", rows=False)
    + transaction("0.2", 4, ("begin", "claimed", 1))
    + transaction("0.3", 7, ("abandon", True, 1))
    + CLAIM + transaction("b.1", 20, ("claim", "duplicate"), ("claim", "mismatch", None, "wrong"))
    + transaction("c.1", 30, ("forget", True)) + transaction("c.2", 40, ("claim", "claimed"))
    + final("duplicate"))

# Faults of a kind that is planted already.
MORE = (
    ("an error that nobody caused",
     transaction("a.1", 10, ("claim", "!55000"), how="refused", sqlstate="55000")),
    ("a message processed twice",
     CLAIM + FORGET + AGAIN + transaction("h.1", 31, ("claim", "claimed")) + final("duplicate")),
    ("a final claim with another answer", CLAIM + FORGET + final("duplicate")),
    ("a final claim with another answer", CLAIM + FORGET + AGAIN + final("claimed")),
    ("an answer that nothing stands behind",
     CLAIM + FORGET + transaction("g.1", 30, ("forget", True)) + final("claimed")),
    ("a record that was lost for a while",
     CLAIM + transaction("b.1", 20, ("forget", False)) + final("duplicate")),
    ("a record that was lost for a while",
     CLAIM + transaction("b.1", 20, ("seen", False)) + final("duplicate")),
    ("a record that was lost for a while",
     BEGIN + transaction("b.1", 20, ("complete", "!P0002"), how="refused", sqlstate="P0002")
     + final("in_progress")),
    ("an answer that nothing stands behind",
     BEGIN + transaction("b.1", 20, ("complete", False, 1)) + final("in_progress")))

PLANTED = {
    "a message processed twice": CLAIM + transaction("b.1", 11, ("claim", "claimed"))
    + final("duplicate"),
    "a message claimed twice": BEGIN + transaction("b.1", 11, ("begin", "claimed", 1))
    + final("in_progress"),
    "an attempt held twice": BEGIN + TAKEOVER + transaction("c.1", 30, ("takeover", True, 2))
    + final("in_progress"),
    "a fenced attempt completed": BEGIN + TAKEOVER + transaction("c.1", 30, ("complete", True, 1))
    + final("duplicate"),
    "a claim of what was acknowledged": CLAIM + transaction(
        "b.1", 20, ("claim", "claimed"), how="refused", rows=False) + final("duplicate"),
    "an acknowledged effect that is lost": CLAIM[:2] + final("duplicate"),
    "an effect of a refused transaction": transaction(
        "a.1", 10, ("claim", "claimed"), how="refused") + final("claimed"),
    "an effect that nobody was told of": CLAIM + [("R", "a.1", 1, "claim", *KEY, None)]
    + final("duplicate"),
    "an answer that nothing stands behind": transaction("a.1", 10, ("claim", "duplicate")),
    "an answer that is none": transaction("a.1", 10, ("claim", "maybe")),
    "a mismatch that nothing stands behind": CLAIM + transaction(
        "b.1", 20, ("claim", "mismatch", None, "right")) + final("duplicate"),
    "a record that was lost for a while": BEGIN + LOST + final("in_progress"),
    "a holder that was refused": BEGIN + transaction(
        "c.1", 30, ("complete", "!55000", 1), how="refused", sqlstate="55000")
    + final("in_progress"),
    "a snapshot that misses or doubles a record": [("O", "pay m-1", "2 records")],
    "a final claim with another answer": CLAIM + final("claimed"),
    "a key that was not claimed in the end": CLAIM + [("F", 1, "pay", "m-2", "claimed")],
    "an error that nobody caused": transaction(
        "a.1", 10, ("claim", "!XX000"), how="refused", sqlstate="XX000")}


def found(lines):
    with tempfile.TemporaryDirectory() as directory:
        writer = Writer(directory, "planted", "all")
        for line in lines:
            writer.write(*line)
        if not any(line[0] == "F" for line in lines):
            writer.write("F", 1, "pay", "m-0", "claimed")
        findings, _ = check.check(directory)
    return {kind for kind, texts in findings.items() if texts}


def missed():
    """What the checker does not find, or finds where nothing is."""
    result = [kind for kind, lines in (*PLANTED.items(), *MORE) if kind not in found(lines)]
    result += [f"{kind} in a sound history" for kind in found(SOUND)]
    result += [f"no history with {kind}" for kind in check.KINDS if kind not in PLANTED]
    return result


if __name__ == "__main__":
    print(missed() or "all found")
    sys.exit(bool(missed()))
