// A transaction on a node-postgres client, for fromPool() and fromDrizzle().

import type { PoolClient, QueryResult } from 'pg';
import { NOT_AWAITED, ROLLED_BACK, UsageError } from '../messages/errors.js';
import type { OnLoan } from './lending.js';
import { DIRECT, type PgConnection } from './pg_connection.js';
import { takesCustomQueries } from './pg_internals.js';
import type { PgPool } from './pg_pool.js';

export function transactionsOn(pool: PgPool): OnLoan<PoolClient> {
  return async (loan, work, defersBegin) => {
    const connection = await loan.borrow(pool);
    const client: PoolClient & { [DIRECT]?: PgConnection | undefined } = connection.client;
    let isFaulty = false;
    client[DIRECT] = connection;
    // A handler may destroy its client, but must not hand its open transaction to the next borrower.
    const release = Reflect.get(client, 'release');
    client.release = (destroy) => { if (destroy) release.call(client, destroy); };
    try {
      connection.needsBegin = defersBegin && takesCustomQueries(client);
      if (!connection.needsBegin) await client.query('BEGIN');
      const ending = connection.reset();
      const result = await connection.cancelAfterError(work(client));
      const answer = await client.query(connection.commitQuery) as QueryResult | QueryResult[];
      const last = Array.isArray(answer) ? answer.at(-1) : answer;
      if (last?.command !== 'COMMIT') throw new UsageError(NOT_AWAITED);
      if (ending.isRollback) throw new UsageError(ROLLED_BACK);
      return result;
    } catch (error) {
      if (!connection.needsBegin) await client.query('ROLLBACK').catch(() => { isFaulty = true; });
      throw error;
    } finally {
      client[DIRECT] = undefined; // other users of the pool, such as Kysely, send their own COMMIT
      client.release = release;
      loan.giveBack(isFaulty);
    }
  };
}
