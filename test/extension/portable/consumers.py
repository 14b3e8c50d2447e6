"""Three example consumers, unchanged, on the portable edition: every order takes
effect once although consumers are killed and the server crashes."""
import os
import subprocess

from lib import (EXAMPLES, Consumer, Killer, connect, drain_inbox, equal, finish, queues,
                 restart_server, wait_until)

MESSAGES = int(os.environ["MESSAGES"])
ORDERS = MESSAGES * 4 // 5  # publish.py sends the rest as duplicates
COMMANDS = {
    "python": ["/usr/bin/python3", EXAMPLES + "/python/consumer.py", "python"],
    "batch": ["/usr/bin/python3", EXAMPLES + "/python/batch.py", "batch"],
    "node": ["node", EXAMPLES + "/node/consumer.js", "node"],
}


def revive():
    for consumer in consumers:
        consumer.revive()


def all_killed():
    revive()
    killer.step()
    return not killer.missed()


def drained():
    revive()
    return not any(queues().values())


subprocess.run([EXAMPLES + "/publish.py", "orders", str(MESSAGES), *COMMANDS], check=True)
Killer.prepare()
consumers = [Consumer(name, slot, command) for name, command in COMMANDS.items() for slot in (1, 2)]
try:
    killer = Killer(consumers, most=1)
    wait_until(all_killed, "a kill of each consumer during its work and during its commit", 180)
    restart_server()
    database = killer.database = connect()
    killer.stop()
    wait_until(drained, "empty queues", 180)
    drain_inbox(consumers)

    for name in COMMANDS:
        equal(database.execute(
            """SELECT count(*), count(DISTINCT order_id),
                      (SELECT count(*) FROM idem_inbox WHERE consumer = %(name)s)
               FROM reservation WHERE consumer = %(name)s""", {"name": name}).fetchone(),
            (ORDERS,) * 3, f"{name}: one effect and one record per order")
finally:
    for consumer in consumers:
        consumer.kill()
finish()
