// Handles one message twice, with the installed package.
import { Runner } from 'idem-inbox';
import { fromPool } from 'idem-inbox/pg';
import pg from 'pg';

const pool = new pg.Pool();
const runner = new Runner(fromPool(pool), 'orders',
  (tx, { body }) => tx.query('INSERT INTO reservation VALUES ($1)', [body]));
await runner.start();
await runner.handle({ id: 'order-1042', body: 'Dune' });
await runner.handle({ id: 'order-1042', body: 'Dune' });
await runner.stop();
await pool.end();
