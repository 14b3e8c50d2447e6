"""The programs in examples/drivers all do the same, and say the same, directly and
through PgBouncer.  The table of them in examples/drivers/README.md is made of what ran: of
each program's first comment, and of the version.  --fix writes it."""
import json
import os
import re
import shutil
import subprocess
import sys

import psycopg

from lib import EXAMPLES, SANDBOX, connect, create_database, equal, finish, register, wait_until

PROGRAMS = {  # and the package, Debian's, npm's or NuGet's, that has the driver
    "with_psycopg.py": "python3-psycopg",
    "with_psycopg2.py": "python3-psycopg2",
    "with_asyncpg.py": "python3-asyncpg",
    "with_sqlalchemy.py": "python3-sqlalchemy",
    "with_django.py": "python3-django",
    "node_postgres.js": "pg",
    "postgres_js.js": "postgres",
    "knex.js": "knex",
    "kysely.js": "kysely",
    "drizzle.js": "drizzle-orm",
    "sequelize.js": "sequelize",
    "typeorm.js": "typeorm",
    "PlainNpgsql.cs": "Npgsql",
    "WithEfCore.cs": "Npgsql.EntityFrameworkCore.PostgreSQL",
    "WithDapper.cs": "Dapper",
    "WithJdbc.java": "libpostgresql-jdbc-java",
    "libpq.c": "libpq-dev",
    "lib_pq.go": "golang-github-lib-pq-dev",
    "pg.rb": "ruby-pg",
    "activerecord.rb": "ruby-activerecord",
    "pdo.php": "php-pgsql",
    "dbd_pg.pl": "libdbd-pg-perl",
}
LANGUAGES = {"py": ["/usr/bin/python3"], "js": ["node"], "go": ["go", "run"], "rb": ["ruby"],
             "php": ["php"], "pl": ["perl"], "java": ["java"], "c": [], "cs": ["dotnet"]}
TOLD = """\
uuid: claimed
the same as text: duplicate
rolled back: the handler fails
rolled back: the handler swallows an error
a copy meanwhile: busy
redelivered: claimed
batch: duplicate claimed
without a transaction: 25P01
"""
PORTS = {"directly": os.environ["PGPORT"], "through PgBouncer": os.environ["BOUNCER_PORT"]}
README = EXAMPLES + "/drivers/README.md"
HEAD = "| Driver | Notes | Tested |\n|---|---|---|\n"


def pooled(database):
    return connect(host="127.0.0.1", port=PORTS["through PgBouncer"], dbname=database,
                   prepare_threshold=None)


def listens():
    try:
        pooled("drivers").close()
        return True
    except psycopg.OperationalError:
        return False


def command(file):
    name, language = file.split(".")
    built = {"c": f"{SANDBOX}/drivers/{name}", "cs": f"{SANDBOX}/dotnet/{name}/{name}.dll"}
    return [*LANGUAGES[language], built.get(language, f"{EXAMPLES}/drivers/{file}")]


def can_run(file):
    return shutil.which(command(file)[0]) and os.path.exists(command(file)[-1])


def play(file, way, failing=False):
    consumer = f"{file} {way}" + (", a batch with a failing message" if failing else "")
    register(consumer, dbname="drivers")
    environment = dict(os.environ, PGHOST="127.0.0.1", PGPORT=PORTS[way], PGDATABASE="drivers",
                       JDBC_URL=f"jdbc:postgresql://127.0.0.1:{PORTS[way]}/drivers?user=postgres",
                       NPGSQL=f"Host=127.0.0.1;Port={PORTS[way]};Username=postgres;Database=drivers",
                       GO111MODULE="off", GOPATH="/usr/share/gocode")
    run = subprocess.run([*command(file), consumer],
                         env=environment, text=True, timeout=60, check=False,
                         stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    orders = [order for order, in database.execute(
        "SELECT order_id FROM reservation WHERE consumer = %s ORDER BY 1", (consumer,))]
    recorded = database.execute("SELECT FROM idem_inbox WHERE consumer = %s"
                                " AND message_id = 'order-3'", (consumer,)).rowcount
    released = (TOLD.replace("duplicate claimed", "duplicate released"), [1, 2], 0)
    equal((run.stdout, orders, recorded), released if failing else (TOLD, [1, 2, 3], 1), consumer)


def version(program, package):
    if program.endswith(".cs"):
        with open(f"{EXAMPLES}/drivers/{program}", encoding="utf-8") as file:
            return re.search(f"#:package {package}@(.*)", file.read())[1]
    module = f"{SANDBOX}/node_modules/{package}/package.json"
    if os.path.exists(module):
        with open(module, encoding="utf-8") as file:
            return json.load(file)["version"]
    found = subprocess.run(["dpkg-query", "-W", "-f", "${Version}", package],
                           stdout=subprocess.PIPE, text=True, check=True).stdout
    return re.match(r"(?:\d+:)?([\d.]+\d)", found)[1]


def row(file, tried):
    with open(f"{EXAMPLES}/drivers/{file}", encoding="utf-8") as program:
        comment = re.search(r'"""[^"]+"""|(^(#|//) .*\n)+|/\*[^/]+/', program.read(), re.M)[0]
    words = re.sub(r'"""|^(#|//| \*) |^/\*+| \*/$', "", comment, flags=re.M).split()
    name, advice = " ".join(words).split(": ", 1)
    return f"| [{name}]({file}) | {advice} | {tried} |\n"


def without_versions(table):
    return re.sub(r"[^|]*\|$", "", table, flags=re.M)


create_database("drivers")
database = connect(dbname="drivers")
database.execute(
    """-- work on another connection than the claim's is an error
       CREATE TRIGGER claimed BEFORE INSERT ON reservation
           FOR EACH ROW EXECUTE FUNCTION idem_require_claim();
       ALTER TABLE reservation ADD CHECK (order_id <> 3 OR consumer NOT LIKE '%failing%')""")

# Each transaction on another of three server connections
wait_until(listens, "PgBouncer")
console = pooled("pgbouncer")
console.execute("SET server_round_robin = 1")
clients = [pooled("drivers") for _ in range(3)]
for client in clients:
    client.execute("BEGIN")
for client in clients:
    client.execute("COMMIT")
pids = {clients[0].execute("SELECT pg_backend_pid()").fetchone() for _ in range(3)}
equal(len(pids), 3, "each transaction has another server connection")

table = HEAD
for program, its_package in PROGRAMS.items():
    if can_run(program):
        for its_way in PORTS:
            play(program, its_way)
        play(program, "directly", failing=True)
        table += row(program, version(program, its_package))
    else:
        print(f"# {program}: skipped, there is no {command(program)[0]} for it")
        table += row(program, "not here")
console.execute("SET server_round_robin = 0")

with open(README, encoding="utf-8") as readme:
    text = readme.read()
shown = re.search(re.escape(HEAD) + r"(\|.*\n)*", text)[0]
if "--fix" in sys.argv:
    with open(README, "w", encoding="utf-8") as readme:
        readme.write(text.replace(shown, table))
else:
    equal(without_versions(shown), without_versions(table), "the table in examples/drivers/README.md")
finish()
