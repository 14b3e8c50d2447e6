// A Node.js example with every cache, replica and ambient transaction that its ORM offers.
'use strict';

const { AsyncLocalStorage } = require('node:async_hooks');
const { Pool } = require('pg');

const name = process.argv[2];
const { work } = require(`${process.env.DRIVERS}/${name}.js`);
const primary = {
  host: process.env.PGHOST, port: process.env.PGPORT,
  username: process.env.PGUSER, database: process.env.PGDATABASE,
};
const replica = { ...primary, host: process.env.REPLICA_HOST };

// Each returns the database, and how to run SQL, open a transaction and read the view "probe".
const ORMS = {
  knex() {
    const db = require('knex')({ client: 'pg', connection: {} });
    return { db, run: (on, query) => on.raw(query), enclose: (body) => db.transaction(body) };
  },

  kysely() {
    const { Kysely, PostgresDialect, sql } = require('kysely');
    const db = new Kysely({ dialect: new PostgresDialect({ pool: new Pool() }) });
    return {
      db,
      run: (on, query) => sql.raw(query).execute(on),
      enclose: (body) => db.transaction().execute(body),
    };
  },

  drizzle() {
    const { drizzle } = require('drizzle-orm/node-postgres');
    const { boolean, pgTable, text, withReplicas } = require('drizzle-orm/pg-core');
    const results = new Map();
    const cache = {
      strategy: () => 'all',
      get: (key) => results.get(key),
      put: (key, result) => results.set(key, result),
      onMutate: () => undefined,
    };
    const db = withReplicas(drizzle(new Pool(), { cache }), [drizzle(new Pool(replica), { cache })]);
    return {
      db,
      run: (on, query) => on.execute(query),
      enclose: (body) => db.transaction(body),
      probe: () => db.select().from(pgTable('probe', { replica: boolean(), token: text() })),
    };
  },

  sequelize() {
    const { Sequelize } = require('sequelize');
    const context = new AsyncLocalStorage();
    Sequelize.useCLS({
      run: (body) => context.run(new Map(context.getStore()), body),
      bind: AsyncLocalStorage.bind,
      get: (key) => context.getStore()?.get(key),
      set: (key, value) => context.getStore().set(key, value),
    });
    const db = new Sequelize({
      dialect: 'postgres', logging: false, replication: { write: primary, read: [replica] },
    });
    return {
      db,
      run: (_, query) => db.query(query), // joins the ambient transaction
      enclose: (body) => db.transaction(() => body(db)),
      probe: () => db.query('SELECT * FROM probe', { type: 'SELECT' }),
    };
  },

  async typeorm() {
    const { DataSource } = require('typeorm');
    const results = new Map();
    const provider = () => ({
      connect: () => undefined,
      isExpired: () => false,
      getFromCache: ({ query }) => results.get(query),
      storeInCache: (entry) => results.set(entry.query, entry),
    });
    const db = await new DataSource({
      type: 'postgres',
      replication: { master: primary, slaves: [replica] },
      cache: { provider, alwaysEnabled: true },
    }).initialize();
    return {
      db,
      run: (on, query) => on.query(query),
      enclose: (body) => db.transaction(body),
      probe: () => db.createQueryBuilder().select('*').from('probe', 'p').getRawMany(),
    };
  },
};

async function main() {
  const { db, run, enclose, probe } = await ORMS[name]();
  const deliver = (on, order) => work(on, `order-${order}`, (transaction) => run(
    transaction, `INSERT INTO reservation VALUES ('${name}', ${order}, 'Dune', 1)`));

  if (probe) {
    const [[one], [two]] = [await probe(), await probe()];
    if (one.token === two.token) console.log('control: a SELECT is cached');
    if (one.replica) console.log('control: a SELECT goes to the replica');
  }
  console.log('twice:', await deliver(db, 11), await deliver(db, 11));

  let first = 'refused';
  await enclose(async (enclosing) => {
    first = await deliver(enclosing, 12);
    throw new Error('roll back');
  }).catch((error) => {
    if (!/roll back|already open|not supported/.test(error.message)) throw error;
  });
  console.log('enclosed:', first, await deliver(db, 12));
  process.exit();
}

main();
