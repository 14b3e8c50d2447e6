"""The ORM examples with a result cache, a read replica and an enclosing transaction.

Each program in orms/ loads an example, turns on what its ORM offers, and prints what
happens. Lines starting with "control" prove that the cache or the routing is active.
"""
import os
import subprocess

from lib import EXAMPLES, SANDBOX, TOP, connect, create_database, equal, finish, register

HERE = TOP + "/test/examples/e2e/orms/"
STANDBY = SANDBOX + "/standby"
CACHED = "control: a SELECT is cached"
ROUTED = "control: a SELECT goes to the replica"
TWICE = "twice: claimed duplicate"
# A delivery inside a transaction that rolls back, then a redelivery.
REFUSED = "enclosed: refused claimed"
INDEPENDENT = "enclosed: claimed duplicate"
NODE = ["node", HERE + "node_orms.js"]
ORMS = {
    "activerecord": (["ruby", HERE + "activerecord.rb"],
                     [CACHED, ROUTED, TWICE, REFUSED, "reading role: 25006", "rollback: raised"]),
    "django": (["/usr/bin/python3", HERE + "routed_django.py"], [ROUTED, TWICE, REFUSED]),
    "sqlalchemy": (["/usr/bin/python3", HERE + "routed_sqlalchemy.py"],
                   [CACHED, ROUTED, TWICE, INDEPENDENT]),
    "knex": (NODE, [TWICE, REFUSED]),
    "kysely": (NODE, [TWICE, REFUSED]),
    "drizzle": (NODE, [CACHED, ROUTED, TWICE, REFUSED]),
    "sequelize": (NODE, [ROUTED, TWICE, INDEPENDENT]),
    "typeorm": (NODE, [CACHED, ROUTED, TWICE, REFUSED]),
}

create_database("orms")
os.environ.update(PGDATABASE="orms", REPLICA_HOST=STANDBY, DRIVERS=EXAMPLES + "/drivers")
register(*ORMS)
database = connect()
database.execute(
    """CREATE TRIGGER claimed BEFORE INSERT ON reservation
           FOR EACH ROW EXECUTE FUNCTION idem_require_claim();
       CREATE VIEW probe AS SELECT pg_is_in_recovery() AS replica, gen_random_uuid() AS token""")
subprocess.run(["pg_basebackup", "-D", STANDBY, "-R", "-N", "-c", "fast"], check=True)
subprocess.run(["pg_ctl", "-s", "-w", "-D", STANDBY, "-l", STANDBY + ".log",
                "-o", f"-h '' -k {STANDBY}", "start"], check=True)
try:
    for name, (command, expected) in ORMS.items():
        run = subprocess.run([*command, name], stdout=subprocess.PIPE, text=True, timeout=120,
                             check=False)
        equal((run.stdout.splitlines(), run.returncode), (expected, 0), f"{name}: the outcomes")
        equal(database.execute("SELECT order_id FROM reservation WHERE consumer = %s"
                               " AND order_id > 10 ORDER BY 1", (name,)).fetchall(),
              [(11,), (12,)], f"{name}: every effect once")
finally:
    subprocess.run(["pg_ctl", "-s", "-D", STANDBY, "-m", "immediate", "stop"], check=True)
finish()
