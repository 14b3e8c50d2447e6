// The adapter for Drizzle on node-postgres. Like the other adapters for query builders, it imports
// nothing from its library, whose ES module and CommonJS builds have incompatible types.

import type { Pool, PoolClient } from 'pg';
import { ownQuery, ownTransaction } from './database/lending.js';
import { DIRECT, directOf } from './database/pg_connection.js';
import { connectionInTransaction } from './database/pg_internals.js';
import { PgPool } from './database/pg_pool.js';
import { transactionsOn } from './database/pg_transaction.js';
import { lend } from './database/transaction_guard.js';
import { UsageError } from './messages/errors.js';
import { sendWith } from './outbox/request.js';
import type { Adapter, Send } from './types.js';

interface Transactions<Tx> {
  transaction<T>(work: (tx: Tx) => Promise<T>): Promise<T>;
}

interface Session<Tx> extends Transactions<Tx> {
  client: Pick<PoolClient, 'query'>;
}

/** A database and a transaction both have one. */
function sessionOf<Tx>(owner: unknown): Session<Tx> | undefined {
  return (owner as { _?: { session?: Session<Tx> } })._?.session;
}

function clientOf(tx: unknown): PoolClient {
  const client = sessionOf(tx)?.client;
  if (!client || 'totalCount' in client) {
    throw new UsageError("pass the handler's transaction, or an open transaction of db.transaction()");
  }
  return client as PoolClient;
}

function query(tx: unknown, text: string, values: unknown[]) {
  return clientOf(tx).query(text, values);
}

/** Takes what drizzle() from drizzle-orm/node-postgres returns. Handlers get its transaction. */
export function fromDrizzle<Tx>(db: Transactions<Tx>): Adapter<Tx> {
  const session = sessionOf<Tx>(db);
  if (!session?.client || !('totalCount' in session.client)) {
    throw new UsageError(
      'pass drizzle(pool) from drizzle-orm/node-postgres: not a transaction, a Client or another driver');
  }
  // Drizzle's own transaction() leaks its client if BEGIN fails, and misses a COMMIT that rolls back.
  const pool = session.client as Pool;
  const transact = transactionsOn(PgPool.of(pool));

  /** Lets Drizzle build its transaction object, without sending BEGIN and COMMIT. */
  async function wrap(client: PoolClient): Promise<Tx> {
    let swallowed = 0;
    const standIn = { query() { swallowed++; return { rows: [] }; } };
    const own = Object.assign(Object.create(session ?? null) as Session<Tx>, { client: standIn });
    const tx = await own.transaction((created) => Promise.resolve(created));
    Object.assign(own, { client });
    if (swallowed === 0 || sessionOf(tx)?.client !== client) {
      throw new UsageError("cannot give Drizzle the claim's connection, so a handler's work could commit " +
        'without its claim. Use a tested version of drizzle-orm.');
    }
    return Object.assign(tx as Tx & object, { [DIRECT]: directOf(client) });
  }

  return {
    transaction: ownTransaction((loan, work, defersBegin) => transact(
      loan, (client) => lend(client, async (lent) => work(await wrap(lent))), defersBegin)),
    query: ownQuery(query),
    maxConnections: (pool as Partial<Pool>).options?.max,
  };
}

/** Stores a message for a Relay, inside db.transaction(). */
export const send: Send<Transactions<unknown>> = sendWith(query, (tx) => connectionInTransaction(clientOf(tx)));
