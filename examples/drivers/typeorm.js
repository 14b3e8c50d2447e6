// TypeORM: query through the transaction's manager
'use strict';

const { DataSource, EntitySchema } = require('typeorm');

const consumer = process.argv[2];
const Reservation = new EntitySchema({
  name: 'reservation',
  columns: {
    order_id: { type: Number, primary: true },
    consumer: { type: String },
    title: { type: String },
    copies: { type: Number },
  },
});
const database = new DataSource({
  type: 'postgres', host: process.env.PGHOST, port: process.env.PGPORT,
  username: process.env.PGUSER, database: process.env.PGDATABASE, entities: [Reservation],
});

async function work(db, messageId, handler, type = 'text') {
  // The caller acknowledges next, so this must commit, not release a savepoint.
  if (db.queryRunner?.isTransactionActive) throw new Error('a transaction is already open');
  return db.transaction(async (manager) => {
    const [{ outcome }] = await manager.query(
      `SELECT idem_claim($1::${type}, $2) AS outcome`, [messageId, consumer]);
    if (outcome === 'claimed') {
      await handler(manager);
      await manager.query('SELECT idem_complete()');
    }
    return outcome;
  });
}

const reserve = (manager, orderId) => manager.insert(
  Reservation, { order_id: orderId, consumer, title: 'Dune', copies: 1 });

async function fail(manager) {
  await reserve(manager, 2);
  throw new Error('the handler fails');
}

async function swallow(manager) {
  await manager.query('SELECT 1 / 0').catch(() => {});
}

async function workBesideACopy(manager) {
  await reserve(manager, 2);
  const [copy] = await database.query(
    "SELECT idem_claim('order-2', $1, max_wait => '0') AS outcome", [consumer]);
  console.log('a copy meanwhile:', copy.outcome);
}

async function main() {
  await database.initialize();
  const message = '0192f0c1-7b1e-7cc2-9d5e-5d0f2b8f6c11';
  console.log('uuid:', await work(database, message, (manager) => reserve(manager, 1), 'uuid'));
  console.log('the same as text:', await work(database, message, fail));
  await work(database, 'order-2', fail).catch((error) => console.log('rolled back:', error.message));
  await work(database, 'order-2', swallow)
    .catch(() => console.log('rolled back: the handler swallows an error'));
  console.log('redelivered:', await work(database, 'order-2', workBesideACopy));

  const batch = await database.transaction(async (manager) => {
    const claims = await manager.query(
      'SELECT * FROM idem_claim_many($1, $2)', [['order-2', 'order-3'], consumer]);
    for (const claim of claims.filter(({ outcome }) => outcome === 'claimed')) {
      const id = claim.message_id;
      try {
        await manager.transaction((savepoint) => reserve(savepoint, Number(id.slice(6))));
      } catch {
        // The claim precedes the savepoint, so give it back.
        await manager.query('SELECT idem_release($1, $2)', [id, consumer]);
        claim.outcome = 'released';
      }
    }
    await manager.query('SELECT idem_complete()');
    return claims;
  });
  console.log('batch:', ...batch.map(({ outcome }) => outcome));

  await database.query("SELECT idem_claim('order-4', $1)", [consumer])
    .catch((error) => console.log('without a transaction:', error.code));
  await database.destroy();
}

if (require.main === module) main();
module.exports = { work };
