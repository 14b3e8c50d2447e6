"""Installs the file with Alembic, Django and knex, as docs/start/frameworks.md says."""

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

TOP = Path(__file__).resolve().parents[3]
PAGE = (TOP / "docs/start/frameworks.md").read_text(encoding="utf-8")
MIGRATION = subprocess.check_output(
    [TOP / "test/support/example", "docs/start/production.md", "install-portable"], text=True)
PREFIX, SUFFIX = MIGRATION.split("-- the text of idem_inbox.sql\n")
SQL = PREFIX + (TOP / "portable/idem_inbox.sql").read_text(encoding="utf-8") + SUFFIX
RECIPES = dict(re.findall(r"^\| (Alembic|Django|knex) \| `(.*?)`", PAGE, re.MULTILINE))
READ = "sql = open('install.sql').read()\n"

# For each tool: its files, its command, and the table in which it notes a migration.
TOOLS = {
    "Alembic": ({
        "alembic.ini": "[alembic]\nscript_location = .\n",
        "env.py": """
from alembic import context
from sqlalchemy import create_engine
with create_engine("postgresql+psycopg2://").connect() as connection:
    context.configure(connection=connection)
    with context.begin_transaction():
        context.run_migrations()
""",
        "versions/1.py": READ + f"""
from alembic import op
revision, down_revision = "1", None
def upgrade():
    {RECIPES["Alembic"]}
""",
    }, [sys.executable, "-c", "import alembic.config; alembic.config.main(['upgrade', 'head'])"],
        "alembic_version"),
    "Django": ({
        "settings.py": """
INSTALLED_APPS = ["shop"]
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "django"}}
""",
        "shop/migrations/__init__.py": "",
        "shop/migrations/0001.py": READ + f"""
from django.db import migrations
class Migration(migrations.Migration):
    operations = [{RECIPES["Django"]}]
""",
    }, [sys.executable, "-m", "django", "migrate", "--settings", "settings"], "django_migrations"),
    "knex": ({
        "migrations/1.js": f"""
const sql = require('node:fs').readFileSync('install.sql', 'utf8');
exports.up = (knex) => {RECIPES["knex"]};
exports.down = () => {{}};
""",
    }, ["node", "-e", """
const knex = require('knex')({ client: 'pg', connection: {} });
knex.migrate.latest().finally(() => knex.destroy());
"""], "knex_migrations"),
}

DEFINITIONS = """
    SELECT count(*), md5(string_agg(pg_get_functiondef(oid), '' ORDER BY oid::regprocedure::text))
    FROM pg_proc WHERE pronamespace = 'inbox'::regnamespace"""


def psql(database: str, sql: str) -> str:
    return subprocess.check_output(
        ["psql", "-XqAt1", "-v", "ON_ERROR_STOP=1", "-f", "-", database],
        input=sql, text=True).strip()


def check(name: str, got: str, expected: str) -> None:
    print(f"ok - {name}" if got == expected else f"not ok - {name}: {got}, expected {expected}")


def main() -> None:
    subprocess.check_call(["createdb", "reference"])
    reference = psql("reference", SQL + DEFINITIONS)
    for tool, (files, command, table) in TOOLS.items():
        database = tool.lower()
        subprocess.check_call(["createdb", database])
        with tempfile.TemporaryDirectory(dir=os.environ["IDEM_SANDBOX"]) as directory:
            for name, text in {**files, "install.sql": SQL}.items():
                path = Path(directory, name)
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_text(text, encoding="utf-8")
            environment = {**os.environ, "PGDATABASE": database}
            subprocess.check_call(command, cwd=directory, env=environment)
        noted = psql(database, f"SELECT count(*) FROM public.{table}")
        check(f"{tool} notes the migration", noted, "1")
        check(f"{tool} changes no function", psql(database, DEFINITIONS), reference)


main()
