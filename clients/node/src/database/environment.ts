// The pool of a consumer that is given no database, configured by PGHOST and the like.

import type { Pool } from 'pg';

export async function createPool(slots: number): Promise<Pool> {
  const { default: pg } = await import('pg');
  return new pg.Pool({
    max: slots + 1,
    // Without these, a server that vanishes would keep its connections' slots for ever.
    connectionTimeoutMillis: 10_000, keepAlive: true, keepAliveInitialDelayMillis: 10_000,
  });
}
