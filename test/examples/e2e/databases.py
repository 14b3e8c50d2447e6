"""Sessions, and databases that are set up as the production checklist has it."""
import os
import re
import subprocess

import psycopg
from settings import EXAMPLES, TOP

# Consumers log in as the checklist's role app. The other programs get its guards from these.
GUARDS = {"auto_register": "off", "require_finish": "on"}


class Session(psycopg.Connection):
    def rows(self, query, *values):
        return self.execute(query, values or None).fetchall()

    def row(self, query, *values):
        return self.execute(query, values or None).fetchone()

    def value(self, query, *values):
        return self.row(query, *values)[0]

    def end_sessions_of(self, application):
        self.execute("SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity"
                     " WHERE application_name = %s", [application])


def connect(conninfo="", **options):
    """By default, as a superuser to the test's database."""
    return Session.connect(conninfo, autocommit=True, **options)


def administer(statement):
    with connect(dbname="postgres") as session:
        session.execute(statement)


def install(database, edition, schema):
    """Installs the inbox in that schema, and the examples' tables."""
    inbox = {"extension": f"CREATE EXTENSION idem_inbox SCHEMA {schema};",
             "portable": (TOP / "portable/idem_inbox.sql").read_text()}[edition]
    tables = (EXAMPLES / "schema.sql").read_text()
    script = [
        "SET client_min_messages = warning;",
        f"CREATE SCHEMA IF NOT EXISTS {schema}; SET search_path = {schema};",
        inbox,
        (TOP / "test/support/checklist.sql").read_text(),
        "RESET search_path;",
        re.sub(r"(?m)^CREATE (SCHEMA|EXTENSION) .*", "", tables),
        *(f"ALTER DATABASE {database} SET idem_inbox.{name} = {value};"
          for name, value in GUARDS.items() if edition == "extension"),
    ]
    if schema != "public":  # for the tests' own statements
        script.append(f'ALTER DATABASE {database} SET search_path = "$user", public, {schema};')
    subprocess.run(["psql", "-qX1", "-v", "ON_ERROR_STOP=1", "-f", "-", database],
                   input="\n".join(script), text=True, stdout=subprocess.DEVNULL, check=True)


def variables_for(database, port=None):
    """Returns the environment variables with which each driver finds it over TCP."""
    port = port or os.environ["PGPORT"]
    return {
        "PGHOST": "127.0.0.1", "PGPORT": str(port), "PGDATABASE": database,
        "DATABASE_URL": f"postgres://postgres@127.0.0.1:{port}/{database}",
        "JDBC_URL": f"jdbc:postgresql://127.0.0.1:{port}/{database}?user=postgres",
        "NPGSQL": f"Host=127.0.0.1;Port={port};Username=postgres;Database={database}",
    }


def register(*consumers):
    with connect() as database:
        database.execute(
            "SELECT idem_register(name, owner => 'consumers') FROM unnest(%s::text[]) name",
            [list(consumers)])
