"""with_alembic.py migrate 1|2, or diff [all-schemas [filtered]].

migrate applies whatever autogenerate proposes, without review.
"""

import sys

import sqlalchemy as sa
from alembic.autogenerate import compare_metadata, produce_migrations
from alembic.migration import MigrationContext
from alembic.operations import Operations


def include_name(name: str | None, type_: str, _parents: object) -> bool:
    return not (type_ == "schema" and name == "inbox")


def main(command: str, *arguments: str) -> None:
    metadata = sa.MetaData()
    book = sa.Table("book", metadata, sa.Column("id", sa.Integer, primary_key=True))
    first = arguments == ("1",)
    if not first:
        book.append_column(sa.Column("title", sa.Text))

    with sa.create_engine("postgresql+psycopg2://").begin() as connection:
        context = MigrationContext.configure(connection, opts={
            "include_schemas": "all-schemas" in arguments,
            "include_name": include_name if "filtered" in arguments else None,
        })
        if command == "diff":
            for difference in compare_metadata(context, metadata):
                print(difference[0])
            return

        op = Operations(context)
        if first:
            op.execute("CREATE SCHEMA inbox")
            op.execute("CREATE EXTENSION idem_inbox SCHEMA inbox")
        for group in produce_migrations(context, metadata).upgrade_ops.ops:
            for operation in getattr(group, "ops", [group]):
                op.invoke(operation)


main(*sys.argv[1:])
