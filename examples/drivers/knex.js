// Knex: query through the transaction object
'use strict';

const knex = require('knex')({ client: 'pg', connection: {} });

const consumer = process.argv[2];

async function work(db, messageId, handler, type = 'text') {
  // The caller acknowledges next, so this must commit, not release a savepoint.
  if (db.isTransaction) throw new Error('a transaction is already open');
  return db.transaction(async (transaction) => {
    const { rows: [{ outcome }] } = await transaction.raw(
      `SELECT idem_claim(?::${type}, ?) AS outcome`, [messageId, consumer]);
    if (outcome === 'claimed') {
      await handler(transaction);
      await transaction.raw('SELECT idem_complete()');
    }
    return outcome;
  });
}

const reserve = (transaction, orderId) => transaction('reservation')
  .insert({ consumer, order_id: orderId, title: 'Dune', copies: 1 });

async function fail(transaction) {
  await reserve(transaction, 2);
  throw new Error('the handler fails');
}

async function swallow(transaction) {
  await transaction.raw('SELECT 1 / 0').catch(() => {});
}

async function workBesideACopy(transaction) {
  await reserve(transaction, 2);
  const copy = await knex.raw(
    "SELECT idem_claim('order-2', ?, max_wait => '0') AS outcome", consumer);
  console.log('a copy meanwhile:', copy.rows[0].outcome);
}

async function main() {
  const message = '0192f0c1-7b1e-7cc2-9d5e-5d0f2b8f6c11';
  console.log('uuid:', await work(knex, message, (transaction) => reserve(transaction, 1), 'uuid'));
  console.log('the same as text:', await work(knex, message, fail));
  await work(knex, 'order-2', fail).catch((error) => console.log('rolled back:', error.message));
  await work(knex, 'order-2', swallow)
    .catch(() => console.log('rolled back: the handler swallows an error'));
  console.log('redelivered:', await work(knex, 'order-2', workBesideACopy));

  const batch = await knex.transaction(async (transaction) => {
    const { rows } = await transaction.raw(
      'SELECT * FROM idem_claim_many(?, ?)', [['order-2', 'order-3'], consumer]);
    for (const claim of rows.filter(({ outcome }) => outcome === 'claimed')) {
      const id = claim.message_id;
      try {
        await transaction.transaction((savepoint) => reserve(savepoint, Number(id.slice(6))));
      } catch {
        // The claim precedes the savepoint, so give it back.
        await transaction.raw('SELECT idem_release(?, ?)', [id, consumer]);
        claim.outcome = 'released';
      }
    }
    await transaction.raw('SELECT idem_complete()');
    return rows;
  });
  console.log('batch:', ...batch.map(({ outcome }) => outcome));

  await knex.raw("SELECT idem_claim('order-4', ?)", consumer)
    .catch((error) => console.log('without a transaction:', error.code));
  await knex.destroy();
}

if (require.main === module) main();
module.exports = { work };
