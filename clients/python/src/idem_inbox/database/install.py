"""Installs the portable edition."""
from importlib.resources import files


def install_sql(schema: str | None = None) -> str:
    """Returns one statement that installs or updates the inbox. Execute it without parameters.

    It creates the schema if needed, restores the search path, and does nothing if the
    extension or a newer inbox is installed there. Without a schema, an inbox anywhere in the
    database counts; if there is none, it goes into the current schema.
    """
    target = "NULL" if schema is None else (
        f"convert_from(decode('{schema.encode().hex()}', 'hex'), 'UTF8')")
    prelude = _read("prelude.sql").rstrip()
    return prelude.replace("@target@", target).replace("@script@", _read("idem_inbox.sql"))


def _read(name: str) -> str:
    return files("idem_inbox").joinpath(name).read_text(encoding="utf-8")
