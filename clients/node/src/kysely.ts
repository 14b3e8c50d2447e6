// The adapter for Kysely on node-postgres.

import { setImmediate as nextTurn } from 'node:timers/promises';
import type { Pool } from 'pg';
import { intercept, libraryTransaction } from './database/lending.js';
import { NOT_AWAITED, UsageError } from './messages/errors.js';
import { sendWith } from './outbox/request.js';
import type { Adapter, Send } from './types.js';

interface Executor {
  withoutPlugins(): { executeQuery(query: never): Promise<{ rows: readonly unknown[] }> };
}

interface Kysely<Tx> {
  readonly isTransaction: boolean;
  transaction(): { execute<T>(work: (tx: Tx) => Promise<T>): Promise<T> };
}

// Without a listener, a lost connection would end the process. Its next query fails anyway.
const ignore = () => undefined;

function query(tx: Executor, sql: string, parameters: unknown[]) {
  // A plugin could rename the result's columns, or parse an id that looks like JSON.
  return tx.withoutPlugins().executeQuery({
    sql, parameters, queryId: { queryId: 'idem_inbox' },
    query: { kind: 'RawNode', sqlFragments: [sql], parameters: [] },
  } as never);
}

/** Kysely's ROLLBACK overtakes the queries that it has queued, which then commit on their own. */
async function drainAfterError<T>(tx: Executor, work: Promise<T>): Promise<T> {
  try {
    return await work;
  } catch (error) {
    await nextTurn(); // just as one query ends, a new one would overtake the queue too
    await query(tx, 'SELECT', []).catch(ignore);
    throw error;
  }
}

/** Takes the pool of the PostgresDialect too, which Kysely hides. Handlers get its transaction. */
export function fromKysely<Tx extends Executor>(db: Kysely<Tx>, pool: Pool): Adapter<Tx> {
  if (db.isTransaction) throw new UsageError('pass the Kysely instance, not a transaction');
  if (!('totalCount' in Object(pool))) throw new UsageError("pass the dialect's Pool as well");
  intercept(pool);
  pool.on('acquire', (client) => client.off('error', ignore).on('error', ignore));

  async function transact<T>(work: (tx: Tx) => Promise<T>): Promise<T> {
    try {
      return await db.transaction().execute((tx) => drainAfterError(tx, work(tx)));
    } catch (error) {
      const aborted = error instanceof Error && error.name === 'AbortedTransactionError';
      throw aborted ? new UsageError(NOT_AWAITED, { cause: error }) : error;
    }
  }

  return {
    transaction: libraryTransaction<Tx>(
      transact, { library: 'Kysely', remedy: 'Pass the pool that its PostgresDialect uses.' }),
    query,
    maxConnections: (pool as Partial<Pool>).options?.max,
  };
}

/** Stores a message for a Relay, inside db.transaction().execute(). */
export const send: Send<Executor> = sendWith(query);
