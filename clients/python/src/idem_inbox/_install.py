"""Installs the portable edition."""
from importlib.resources import files


def install_sql(schema: str | None = None) -> str:
    """Returns one statement that installs or updates the inbox. Execute it without parameters.

    It creates the schema if needed, restores the search path, and does nothing if the
    extension is installed there. The default is the current schema.
    """
    script = files("idem_inbox").joinpath("idem_inbox.sql").read_text(encoding="utf-8")
    target = "current_schema()" if schema is None else (
        f"convert_from(decode('{schema.encode().hex()}', 'hex'), 'UTF8')")
    return f"""DO $client$
DECLARE
    target text := quote_ident({target});
    caller_path text := current_setting('search_path');
BEGIN
    IF EXISTS (SELECT FROM pg_extension
               WHERE extname = 'idem_inbox' AND extnamespace = to_regnamespace(target)) THEN
        RETURN;
    ELSIF target IS NOT NULL AND to_regnamespace(target) IS NULL THEN
        EXECUTE 'CREATE SCHEMA ' || target;
    END IF;
    PERFORM set_config('search_path', coalesce(target, ''), true);
    EXECUTE $portable${script}$portable$;
    PERFORM set_config('search_path', caller_path, true);
END $client$"""
