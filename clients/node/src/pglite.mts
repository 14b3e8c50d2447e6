import { PGlite } from '@electric-sql/pglite';
import { install } from './database/install.js';

export * from './pglite.js';

/**
 * Returns an in-memory database with the inbox. Between tests, run SELECT idem_reset(). It is of
 * the class that ES modules import, which differs from that of PGlite's CommonJS build.
 */
export async function createTestDatabase(): Promise<PGlite> {
  const database = await PGlite.create();
  await install(database);
  return database;
}
