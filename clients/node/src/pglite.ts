// The adapter for PGlite, which runs PostgreSQL in the process.

import { PGlite, type PGliteInterface, type Transaction } from '@electric-sql/pglite';
import { install } from './database/install.js';
import { sendWith } from './outbox/request.js';
import type { Adapter, Send } from './types.js';

export function fromPGlite(database: Pick<PGliteInterface, 'transaction'>): Adapter<Transaction> {
  return {
    transaction: (work) => database.transaction(work),
    query: (tx, text, values) => tx.query(text, values),
    maxConnections: 'embedded',
  };
}

/** Returns an in-memory database with the inbox. Between tests, run SELECT idem_reset(). */
export async function createTestDatabase(): Promise<PGlite> {
  const database = await PGlite.create();
  await install(database);
  return database;
}

/** Stores a message for a Relay, inside database.transaction(). */
export const send: Send<Transaction> = sendWith((tx, text, values) => tx.query(text, values));
