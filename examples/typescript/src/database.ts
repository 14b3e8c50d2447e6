import { drizzle } from 'drizzle-orm/node-postgres';
import pg from 'pg';
import { setting } from './settings.js';

// The runner needs a connection for each of its ten slots, and one more.
export const pool = new pg.Pool({ connectionString: setting('DATABASE_URL'), max: 11 });
export const db = drizzle(pool);

export type Transaction = Parameters<Parameters<typeof db.transaction>[0]>[0];
