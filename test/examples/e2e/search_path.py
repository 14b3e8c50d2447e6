"""The examples in a database like that of "make try", with the inbox in a schema of its own."""
import os
import subprocess

from lib import EXAMPLES, Consumer, Work, connect, create_database, equal, finish, wait_until

create_database("elsewhere", schema="inbox")
os.environ["PGDATABASE"] = "elsewhere"
COMMANDS = {
    # A runner does not depend on what schema.sql has added to the search path.
    "runner": ["env", "PGOPTIONS=-c search_path=public", EXAMPLES + "/python/consumer.py"],
    "package": [EXAMPLES + "/python/batch.py"],
    "sql": [EXAMPLES + "/shell/consumer"],
}

equal(connect().execute("SHOW search_path").fetchone(), ('"$user", public, inbox',),
      "schema.sql appends the inbox's schema to the search path")
for name, command in COMMANDS.items():
    queue = "elsewhere-" + name
    subprocess.run([EXAMPLES + "/publish.py", queue, "5", queue], check=True)
    work, consumer = Work(queue), Consumer(queue, 1, [*command, queue])
    try:
        wait_until(lambda work=work: work.effects()[1] == 4 and work.duplicates(), "the orders")
        equal(work.effects(), (4, 4), f"{name}: every effect once")
    finally:
        consumer.kill()
        work.end()
finish()
