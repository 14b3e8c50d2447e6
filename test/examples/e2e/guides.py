"""The database that the guides for Python, Java and Go assume."""
import os
import re

import pytest
from databases import connect
from managed import hand_over
from manual import example
from settings import EDITION, IN_SID, TOP

FRAMEWORKS = "docs/start/frameworks.md"
PRODUCTION = "docs/start/production.md"

on_both_editions = pytest.mark.parametrize("edition", sorted({"portable", EDITION}))

OLDER_GO_NAMES = {
    "github.com/jackc/pgx/v5": "github.com/jackc/pgx/v4",
    "pgxpool.New(": "pgxpool.Connect(",
    "pgxpool.NewWithConfig(": "pgxpool.ConnectConfig(",
    "default_query_exec_mode=exec": "statement_cache_mode=describe",
    "pgx.BeginFunc(ctx, conn, ": "conn.BeginFunc(ctx, ",
    "pgx.BeginFunc(ctx, pool, ": "pool.BeginFunc(ctx, ",
    "pgx.BeginFunc(ctx, tx, ": "tx.BeginFunc(ctx, ",
    "context.AfterFunc": "afterFunc",
    "context.WithoutCancel": "withoutCancel",
}


def for_older_go(source):
    """Adapts it to Debian 12's Go 1.19 and pgx v4. In sid, it stays as it is."""
    if IN_SID:
        return source
    for newer, older in OLDER_GO_NAMES.items():
        source = source.replace(newer, older)
    return re.sub(r"(?m)^.*// only in v5\n", "", source)


def go_environment(*directories):
    environment = dict(os.environ, GO111MODULE="off",
                       GOPATH=":".join(["/usr/share/gocode", *map(str, directories)]))
    if cache := os.environ.get("IDEM_CCACHE"):
        environment["GOCACHE"] = f"{cache}/go"
    return environment


def without_imports(block):
    """For a block in Go or Java that becomes part of a file with imports of its own."""
    return re.sub(r"(?ms)^(package \w+|import \(.*?^\)|import [\w.]+;)\n", "", block)


def form_sql(form):
    """Returns the manual's migration for that form, with the consumer inventory."""
    if form == "extension":
        return example(PRODUCTION, "install")
    file = {"portable": "portable/idem_inbox.sql", "starter": "examples/starter/inbox.sql"}[form]
    return re.sub(r"(?m)^-- the text of .*", lambda _: (TOP / file).read_text(),
                  example(PRODUCTION, f"install-{form}"))


def migration(edition):
    return form_sql(edition).replace("{inventory}", "{billing}")


def migrate(create_database, edition):
    """Runs the manual's migration, and has programs log in as the database's owner."""
    database = create_database(edition=None)
    owner = hand_over(database)
    script = migration(edition)
    if edition == "extension":
        database.execute(script)
    with connect(user=owner) as session:
        session.execute(script)
        session.execute("CREATE TABLE invoice (id text)")
    # create_database restores these.
    os.environ["JDBC_URL"] = os.environ["JDBC_URL"].replace("user=postgres", f"user={owner}")
    os.environ["DATABASE_URL"] = os.environ["DATABASE_URL"].replace("postgres@", f"{owner}@")
    return database


def invoices(database, table="invoice"):
    return [id for id, in database.rows(f'SELECT id FROM {table} ORDER BY id COLLATE "C"')]
