"""What the sessions of a storm were told, in files outside the database.

Each session has a file DATABASE.NAME.jsonl of its own, a JSON array a line.
Times are nanoseconds of the machine's monotonic clock, the same for all.

    ["T", txn, start, ops]            a transaction, written before its end
    ["E", txn, start, end, how, sqlstate]
                                      how it ended: committed, refused, unknown
                                      (the connection was lost at COMMIT),
                                      prepared, perhaps_prepared
    ["W", txn, sqlstate, message]     the words of an error that it was told before that
    ["P", txn, start, end, verb, how, sqlstate]
                                      COMMIT or ROLLBACK PREPARED of another's
    ["X", sqlstate, verb, message]    an error met by one that claims nothing
    ["O", key, what]                  an observer's snapshot disagrees
    ["N", what, count]                a figure
    ["F", pass, consumer, message, answer]
                                      what a claim says when all is over
    ["R", txn, op, verb, consumer, message, attempt]
                                      a row of the table of effects

An op is [verb, consumer, message, answer, attempt, content, undone, start, end].
The answer is an outcome, true or false, an attempt's number, or a SQLSTATE
with "!" before it.
"""
import glob
import json
import os


class Writer:
    def __init__(self, directory, database, name):
        self.file = open(f"{directory}/{database}.{name}.jsonl", "a", buffering=1)

    def write(self, *line):
        self.file.write(json.dumps(line, separators=(",", ":")) + "\n")


def databases(directory):
    return sorted({os.path.basename(f).split(".")[0] for f in glob.glob(directory + "/*.jsonl")})


def lines(directory, database):
    for file in sorted(glob.glob(f"{directory}/{database}.*.jsonl")):
        with open(file) as f:
            for line in f:
                yield json.loads(line)
