// Installs the portable edition.

import { readFileSync } from 'node:fs';
import { join } from 'node:path';

/**
 * Returns one statement that installs or updates the inbox, for a migration tool. It creates the
 * schema if needed, restores the search path, and does nothing if the extension is installed
 * there. Unless a schema is named, an inbox in any schema counts, because a second one would
 * process its messages again; a new one goes into the current schema.
 */
export function installSql(schema?: string): string {
  const script = readFileSync(join(__dirname, 'idem_inbox.sql'), 'utf8');
  const target = schema === undefined ? 'NULL::text'
    : `convert_from(decode('${Buffer.from(schema).toString('hex')}', 'hex'), 'UTF8')`;
  return `DO $client$
DECLARE
  target text := quote_ident(${target});
  caller_path text := current_setting('search_path');
  found_in text[];
  is_ours bool;
BEGIN
  IF target IS NULL THEN
    SELECT pronamespace::regnamespace::text INTO target
    FROM pg_proc WHERE oid = to_regprocedure('idem_version()');
  END IF;
  IF target IS NULL THEN
    SELECT array_agg(pronamespace::regnamespace::text),
           bool_and(pg_get_userbyid(proowner) = current_user) INTO found_in, is_ours
    FROM pg_proc JOIN pg_namespace n ON n.oid = pronamespace
    WHERE proname = 'idem_version' AND pronargs = 0 AND nspname !~ '^pg_temp_';
    IF EXISTS (SELECT FROM pg_extension WHERE extname = 'idem_inbox') THEN
      RETURN;
    ELSIF cardinality(found_in) > 1 THEN
      RAISE invalid_schema_name USING
        MESSAGE = 'there are several inboxes, and none is on the search path',
        DETAIL = 'They are in the schemas ' || array_to_string(found_in, ', ') || '.',
        HINT = 'Pass the schema.';
    ELSIF NOT is_ours THEN
      -- An update would run the functions of that role with our privileges.
      RAISE WARNING USING
        MESSAGE = 'the inbox in schema ' || found_in[1] || ' was not updated',
        DETAIL = 'It belongs to another role.', HINT = 'Pass the schema.';
      RETURN;
    END IF;
    target := coalesce(found_in[1], quote_ident(current_schema()));
  END IF;
  IF EXISTS (SELECT FROM pg_extension
             WHERE extname = 'idem_inbox' AND extnamespace = to_regnamespace(target)) THEN
    RETURN;
  ELSIF target IS NOT NULL AND to_regnamespace(target) IS NULL THEN
    EXECUTE 'CREATE SCHEMA ' || target;
  END IF;
  PERFORM set_config('search_path', coalesce(target, ''), true);
  EXECUTE $portable$${script}$portable$;
  PERFORM set_config('search_path', caller_path, true);
END $client$`;
}

/** Runs installSql() on a pool, a client or PGlite. */
export async function install(
  database: { query(text: string): PromiseLike<unknown> }, schema?: string,
): Promise<void> {
  await database.query(installSql(schema));
}
