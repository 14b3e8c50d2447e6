// Installs the portable edition.

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { forgetInboxes } from './known_inboxes.js';

function read(name: string): string {
  return readFileSync(join(__dirname, '..', name), 'utf8');
}

/**
 * Returns one statement that installs or updates the inbox, for a migration tool. It creates the
 * schema if needed, restores the search path, and does nothing if the extension or a newer inbox
 * is installed there. Unless a schema is named, an inbox in any schema counts, because a second
 * one would process its messages again; a new one goes into the current schema.
 */
export function installSql(schema?: string): string {
  forgetInboxes();
  const target = schema === undefined ? 'NULL'
    : `convert_from(decode('${Buffer.from(schema).toString('hex')}', 'hex'), 'UTF8')`;
  // In a replacement string, the script's dollar signs would be patterns.
  return read('prelude.sql').trimEnd()
    .replace('@target@', target).replace('@script@', () => read('idem_inbox.sql'));
}

/** Runs installSql() on a pool, a client or PGlite. */
export async function install(
  database: { query(text: string): PromiseLike<unknown> }, schema?: string,
): Promise<void> {
  await database.query(installSql(schema));
}
