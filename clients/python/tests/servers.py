"""The servers that the environment names, and the tests' own databases on that of PG*."""
import contextlib
import os
from pathlib import Path

import psycopg
import pytest
from psycopg.sql import SQL

from idem_inbox import install_sql

EXTENSION, PORTABLE = "idem_python_extension", "idem_python_portable"
SCHEMA = "In box"
APP = f"dbname={EXTENSION} user=app"
SCENARIOS = Path(__file__).parents[3] / "clients/tests/packages/scenarios.sql"
ADVICE = """The tests need a throw-away PostgreSQL server that has the extension, and a superuser.
Run "make try" at the top of the repository, and then the line that it prints for another terminal.
Or set PGHOST, PGPORT and PGUSER yourself."""


def _require(variable, what):
    if not os.environ.get(variable):
        # CI runs in the sandbox, which starts every server.
        give_up = pytest.fail if "IDEM_SANDBOX" in os.environ else pytest.skip
        give_up(f"needs {what}; {variable} is not set")
    return os.environ[variable]


def require_broker():
    return _require("AMQP_URL", 'RabbitMQ, which "make try RABBITMQ=yes" starts')


def require_pooler():
    return _require("BOUNCER_PORT", 'PgBouncer, which "make check-clients" starts')


def _create_role(server, name, options):
    with contextlib.suppress(psycopg.errors.DuplicateObject):
        server.execute(SQL(f"CREATE ROLE {name} {options} PASSWORD {{}}").format(
            server.info.password or None))


def _fill(database, installation):
    """The package's role has only the documented grant, and no inbox on its search path."""
    with psycopg.connect(dbname=database, autocommit=True) as owner:
        owner.execute(SCENARIOS.read_text())
        owner.execute(f'CREATE SCHEMA "{SCHEMA}"; SET search_path = "{SCHEMA}"')
        owner.execute(installation)
        owner.execute(f"""
            SELECT idem_grant('app', 'consumer');
            GRANT ALL ON public.effect, public.at_commit, public.calls TO app;
            ALTER ROLE CURRENT_USER IN DATABASE {database} SET search_path = public, "{SCHEMA}" """)


@contextlib.contextmanager
def databases():
    """Provides one for each edition. The roles stay, since the other packages' tests use them."""
    if not os.environ.keys() & {"PGHOST", "PGPORT", "PGDATABASE", "PGUSER", "PGSERVICE"}:
        pytest.exit(f"no database is named.\n{ADVICE}", returncode=1)
    with contextlib.ExitStack() as afterwards:
        try:
            server = afterwards.enter_context(psycopg.connect(autocommit=True, connect_timeout=30))
            _create_role(server, "app", "LOGIN")
            _create_role(server, "tenant", "ROLE app")
            for name, installation in [(EXTENSION, "CREATE EXTENSION idem_inbox"),
                                       (PORTABLE, install_sql(SCHEMA))]:
                server.execute(drop := f"DROP DATABASE IF EXISTS {name} (FORCE)")
                server.execute(f"CREATE DATABASE {name}")
                afterwards.callback(server.execute, drop)
                _fill(name, installation)
            psycopg.connect(APP).close()
        except psycopg.Error as error:
            pytest.exit(f"{error}\n{ADVICE}", returncode=1)
        yield server.info
