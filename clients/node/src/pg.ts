// The adapter for node-postgres.

import type { ClientBase, Pool, PoolClient } from 'pg';
import { ownQuery, ownTransaction } from './database/lending.js';
import { connectionInTransaction } from './database/pg_internals.js';
import { PgPool } from './database/pg_pool.js';
import { transactionsOn } from './database/pg_transaction.js';
import { UsageError } from './messages/errors.js';
import { sendWith } from './outbox/request.js';
import type { Adapter, Send } from './types.js';

/** Handlers get a client of the pool, which they must not release. */
export function fromPool(pool: Pool): Adapter<PoolClient> {
  if (!('totalCount' in pool)) {
    throw new UsageError('pass a Pool: on a Client, other queries could join the transaction');
  }
  return {
    transaction: ownTransaction(transactionsOn(PgPool.of(pool))),
    query: ownQuery((client, text, values) => client.query(text, values)),
    maxConnections: (pool as Partial<Pool>).options?.max,
  };
}

/** Stores a message for a Relay, on a client between BEGIN and COMMIT. */
export const send: Send<ClientBase> = sendWith(
  (client, text, values) => client.query(text, values), connectionInTransaction);
