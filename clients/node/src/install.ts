// Installs the portable edition.

import { readFileSync } from 'node:fs';
import { join } from 'node:path';

/**
 * Returns one statement that installs or updates the inbox, for a migration tool. It creates the
 * schema if needed, restores the search path, and does nothing if the extension is installed
 * there. The default is the current schema.
 */
export function installSql(schema?: string): string {
  const script = readFileSync(join(__dirname, 'idem_inbox.sql'), 'utf8');
  const target = schema === undefined ? 'current_schema()'
    : `convert_from(decode('${Buffer.from(schema).toString('hex')}', 'hex'), 'UTF8')`;
  return `DO $client$
DECLARE
  target text := quote_ident(${target});
  caller_path text := current_setting('search_path');
BEGIN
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
