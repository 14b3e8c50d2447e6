// Run this once for each deployment, as the database's owner.
import { migrate } from 'drizzle-orm/node-postgres/migrator';
import { install } from 'idem-inbox';
import { db, pool } from './database.js';

await install(pool, 'inbox'); // first, because a migration calls idem_setup()
await migrate(db, { migrationsFolder: 'drizzle' });
await pool.end();
