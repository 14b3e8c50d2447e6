// Kysely: query through the transaction object. Runs on node-postgres
'use strict';

const { Kysely, PostgresDialect, sql } = require('kysely');
const { Pool } = require('pg');

const consumer = process.argv[2];
const database = new Kysely({ dialect: new PostgresDialect({ pool: new Pool() }) });

// messageId: a string, or SQL
function work(db, messageId, handler) {
  return db.transaction().execute(async (transaction) => {
    const { rows: [{ outcome }] } = await sql`
      SELECT idem_claim(${messageId}, ${consumer}) AS outcome`.execute(transaction);
    if (outcome === 'claimed') {
      await handler(transaction);
      await sql`SELECT idem_complete()`.execute(transaction);
    }
    return outcome;
  });
}

const reserve = (transaction, orderId) => transaction.insertInto('reservation')
  .values({ consumer, order_id: orderId, title: 'Dune', copies: 1 }).execute();

async function fail(transaction) {
  await reserve(transaction, 2);
  throw new Error('the handler fails');
}

async function swallow(transaction) {
  await sql`SELECT 1 / 0`.execute(transaction).catch(() => {});
}

async function workBesideACopy(transaction) {
  await reserve(transaction, 2);
  const copy = await sql`
    SELECT idem_claim('order-2', ${consumer}, max_wait => '0') AS outcome`.execute(database);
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

  const batch = await database.transaction().execute(async (transaction) => {
    const { rows } = await sql`
      SELECT * FROM idem_claim_many(${['order-2', 'order-3']}, ${consumer})`.execute(transaction);
    for (const claim of rows.filter(({ outcome }) => outcome === 'claimed')) {
      const id = claim.message_id;
      await sql`SAVEPOINT message`.execute(transaction);
      try {
        await reserve(transaction, Number(id.slice(6)));
      } catch {
        await sql`ROLLBACK TO message`.execute(transaction);
        // The claim precedes the savepoint, so give it back.
        await sql`SELECT idem_release(${id}, ${consumer})`.execute(transaction);
        claim.outcome = 'released';
      }
    }
    await sql`SELECT idem_complete()`.execute(transaction);
    return rows;
  });
  console.log('batch:', ...batch.map(({ outcome }) => outcome));

  await sql`SELECT idem_claim('order-4', ${consumer})`.execute(database)
    .catch((error) => console.log('without a transaction:', error.code));
  await database.destroy();
}

if (require.main === module) main();
module.exports = { work };
