// Sequelize: name the transaction in each call, or it takes another connection
'use strict';

const { DataTypes, QueryTypes, Sequelize } = require('sequelize');

const consumer = process.argv[2];
const sequelize = new Sequelize({
  dialect: 'postgres', host: process.env.PGHOST, port: process.env.PGPORT,
  username: process.env.PGUSER, database: process.env.PGDATABASE, logging: false,
});
const Reservation = sequelize.define('reservation', {
  order_id: { type: DataTypes.INTEGER, primaryKey: true },
  consumer: { type: DataTypes.TEXT, defaultValue: consumer },
  title: { type: DataTypes.TEXT, defaultValue: 'Dune' },
  copies: { type: DataTypes.INTEGER, defaultValue: 1 },
}, { freezeTableName: true, timestamps: false });

const ask = (query, bind, transaction) => sequelize.query(
  query, { bind, transaction, type: QueryTypes.SELECT });

function work(db, messageId, handler, type = 'text') {
  return db.transaction(async (transaction) => {
    const [{ outcome }] = await ask(
      `SELECT idem_claim($1::${type}, $2) AS outcome`, [messageId, consumer], transaction);
    if (outcome === 'claimed') {
      await handler(transaction);
      await ask('SELECT idem_complete()', [], transaction);
    }
    return outcome;
  });
}

const reserve = (transaction, orderId) => Reservation.create({ order_id: orderId }, { transaction });

async function fail(transaction) {
  await reserve(transaction, 2);
  throw new Error('the handler fails');
}

async function swallow(transaction) {
  await ask('SELECT 1 / 0', [], transaction).catch(() => {});
}

async function workBesideACopy(transaction) {
  await reserve(transaction, 2);
  const [copy] = await ask(
    "SELECT idem_claim('order-2', $1, max_wait => '0') AS outcome", [consumer]);
  console.log('a copy meanwhile:', copy.outcome);
}

async function main() {
  const message = '0192f0c1-7b1e-7cc2-9d5e-5d0f2b8f6c11';
  console.log('uuid:', await work(sequelize, message, (transaction) => reserve(transaction, 1), 'uuid'));
  console.log('the same as text:', await work(sequelize, message, fail));
  await work(sequelize, 'order-2', fail).catch((error) => console.log('rolled back:', error.message));
  await work(sequelize, 'order-2', swallow)
    .catch(() => console.log('rolled back: the handler swallows an error'));
  console.log('redelivered:', await work(sequelize, 'order-2', workBesideACopy));

  const batch = await sequelize.transaction(async (transaction) => {
    const claims = await ask('SELECT * FROM idem_claim_many($1, $2)',
      [['order-2', 'order-3'], consumer], transaction);
    for (const claim of claims.filter(({ outcome }) => outcome === 'claimed')) {
      const id = claim.message_id;
      try {
        await sequelize.transaction({ transaction },
          (savepoint) => reserve(savepoint, Number(id.slice(6))));
      } catch {
        // The claim precedes the savepoint, so give it back.
        await ask('SELECT idem_release($1, $2)', [id, consumer], transaction);
        claim.outcome = 'released';
      }
    }
    await ask('SELECT idem_complete()', [], transaction);
    return claims;
  });
  console.log('batch:', ...batch.map(({ outcome }) => outcome));

  await ask("SELECT idem_claim('order-4', $1)", [consumer])
    .catch((error) => console.log('without a transaction:', error.original.code));
  await sequelize.close();
}

if (require.main === module) main();
module.exports = { work };
