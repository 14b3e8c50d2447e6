"""The database that the guides for Python, Java and Go assume."""
import os

import pytest
from databases import connect
from managed import hand_over
from manual import example
from settings import EDITION, IN_SID, TOP

on_both_editions = pytest.mark.parametrize("edition", sorted({"portable", EDITION}))

OLDER_GO_NAMES = {
    "github.com/jackc/pgx/v5": "github.com/jackc/pgx/v4",
    "pgxpool.New(": "pgxpool.Connect(",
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
    return source


def go_environment(*directories):
    environment = dict(os.environ, GO111MODULE="off",
                       GOPATH=":".join(["/usr/share/gocode", *map(str, directories)]))
    if cache := os.environ.get("IDEM_CCACHE"):
        environment["GOCACHE"] = f"{cache}/go"
    return environment


def migration(edition):
    name = {"extension": "install", "portable": "install-portable"}[edition]
    return example("docs/start/frameworks.md", name).replace("inventory", "billing").replace(
        "-- the text of idem_inbox.sql", (TOP / "portable/idem_inbox.sql").read_text())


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
