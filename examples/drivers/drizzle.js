// Drizzle: query through the transaction object. Runs on node-postgres
'use strict';

const { sql } = require('drizzle-orm');
const { drizzle } = require('drizzle-orm/node-postgres');
const { PgTransaction, integer, pgTable, text } = require('drizzle-orm/pg-core');
const { Pool } = require('pg');

const consumer = process.argv[2];
const pool = new Pool();
const database = drizzle(pool);
const reservation = pgTable('reservation', {
  consumer: text().notNull(),
  orderId: integer('order_id').notNull(),
  title: text().notNull(),
  copies: integer().notNull(),
});

// messageId: a string, or SQL
async function work(db, messageId, handler) {
  // The caller acknowledges next, so this must commit, not release a savepoint.
  if (db instanceof PgTransaction) throw new Error('a transaction is already open');
  return db.transaction(async (transaction) => {
    const { rows: [{ outcome }] } = await transaction.execute(
      sql`SELECT idem_claim(${messageId}, ${consumer}) AS outcome`);
    if (outcome === 'claimed') {
      await handler(transaction);
      await transaction.execute(sql`SELECT idem_complete()`);
    }
    return outcome;
  });
}

const reserve = (transaction, orderId) => transaction.insert(reservation)
  .values({ consumer, orderId, title: 'Dune', copies: 1 });

async function fail(transaction) {
  await reserve(transaction, 2);
  throw new Error('the handler fails');
}

async function swallow(transaction) {
  await transaction.execute(sql`SELECT 1 / 0`).catch(() => {});
}

async function workBesideACopy(transaction) {
  await reserve(transaction, 2);
  const copy = await database.execute(
    sql`SELECT idem_claim('order-2', ${consumer}, max_wait => '0') AS outcome`);
  console.log('a copy meanwhile:', copy.rows[0].outcome);
}

async function main() {
  const message = '0192f0c1-7b1e-7cc2-9d5e-5d0f2b8f6c11';
  console.log('uuid:', await work(
    database, sql`${message}::uuid`, (transaction) => reserve(transaction, 1)));
  console.log('the same as text:', await work(database, message, fail));
  await work(database, 'order-2', fail).catch((error) => console.log('rolled back:', error.message));
  await work(database, 'order-2', swallow)
    .catch(() => console.log('rolled back: the handler swallows an error'));
  console.log('redelivered:', await work(database, 'order-2', workBesideACopy));

  const batch = await database.transaction(async (transaction) => {
    const { rows } = await transaction.execute(
      sql`SELECT * FROM idem_claim_many(${sql.param(['order-2', 'order-3'])}, ${consumer})`);
    for (const claim of rows.filter(({ outcome }) => outcome === 'claimed')) {
      const id = claim.message_id;
      try {
        await transaction.transaction((savepoint) => reserve(savepoint, Number(id.slice(6))));
      } catch {
        // The claim precedes the savepoint, so give it back.
        await transaction.execute(sql`SELECT idem_release(${id}, ${consumer})`);
        claim.outcome = 'released';
      }
    }
    await transaction.execute(sql`SELECT idem_complete()`);
    return rows;
  });
  console.log('batch:', ...batch.map(({ outcome }) => outcome));

  await database.execute(sql`SELECT idem_claim('order-4', ${consumer})`)
    .catch((error) => console.log('without a transaction:', (error.cause ?? error).code));
  await pool.end();
}

if (require.main === module) main();
module.exports = { work };
