import { drizzle, type NodePgDatabase } from 'drizzle-orm/node-postgres';
import pg from 'pg';
import * as schema from './schema.js';

export type Transaction = Parameters<Parameters<NodePgDatabase<typeof schema>['transaction']>[0]>[0];

export const pool = new pg.Pool({
  connectionString: process.env.DATABASE_URL,
  connectionTimeoutMillis: 10_000, // by default, a call waits for a free connection without end
});
// Without these, a lost connection ends the process.
pool.on('error', (error) => console.error(error.message));
pool.on('connect', (client) => client.on('error', console.error));

/** Takes the client itself, because Drizzle never returns one on which BEGIN has failed. */
export async function inTransaction<Result>(block: (tx: Transaction) => Promise<Result>): Promise<Result> {
  const client = await pool.connect();
  try {
    return await drizzle(client, { schema }).transaction(block);
  } finally {
    client.release();
  }
}
