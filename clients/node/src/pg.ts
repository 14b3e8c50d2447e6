// The adapter for node-postgres.

import type { Pool, PoolClient } from 'pg';
import { DIRECT, Direct } from './database/pg_connection.js';
import { NOT_AWAITED, UsageError } from './messages/errors.js';
import type { Adapter } from './types.js';

// Without a listener, a lost connection would end the process. Its next query fails anyway.
const ignore = () => undefined;

const directs = new WeakMap<PoolClient, Direct>();

/** Handlers get a client of the pool, which they must not release. */
export function fromPool(pool: Pool): Adapter<PoolClient> {
  if (!('totalCount' in pool)) {
    throw new UsageError('pass a Pool: on a Client, other queries could join the transaction');
  }
  if (pool.listenerCount('error') === 0) pool.on('error', ignore);
  return {
    async transaction(work) {
      const client = await pool.connect();
      let broken = false;
      const direct = directs.get(client) ?? new Direct(client);
      directs.set(client, direct);
      Object.assign(client, { [DIRECT]: direct }).on('error', ignore);
      try {
        await client.query('BEGIN');
        direct.reset();
        const result = await work(client);
        const results = [await client.query(direct.commitQuery)].flat();
        if (results.at(-1)?.command !== 'COMMIT') throw new UsageError(NOT_AWAITED);
        return result;
      } catch (error) {
        await client.query('ROLLBACK').catch(() => { broken = true; });
        throw error;
      } finally {
        // Other users of the pool, such as Kysely, send their own COMMIT.
        Object.assign(client, { [DIRECT]: undefined }).off('error', ignore).release(broken);
      }
    },
    query: (client, text, values) => client.query(text, values),
    maxConnections: (pool as Partial<Pool>).options?.max,
  };
}
