// consumer.js LIBRARY URL...: the Node.js side of measure.py. The module printed is the page's.
'use strict';

const readline = require('node:readline');
const { Pool } = require('pg');
const { once } = require('printed');

const CLAIM = 'INSERT INTO tuned_inbox VALUES ($1::uuid, now(), 1) ON CONFLICT DO NOTHING';
const WORK = 'INSERT INTO shipment VALUES ($1)';

// Each returns the library's handle, its work, and its transaction with the tuned table.
const libraries = {
  pg(connectionString) {
    const db = new Pool({ connectionString, connectionTimeoutMillis: 10_000 });
    const work = (tx, id) => tx.query(WORK, [id]);
    async function withTable(id) {
      const tx = await db.connect();
      let failed = true;
      try {
        await tx.query('BEGIN');
        if ((await tx.query(CLAIM, [id])).rowCount) await work(tx, id);
        if ((await tx.query('COMMIT')).command !== 'COMMIT') throw new Error('rolled back');
        failed = false;
      } finally {
        tx.release(failed);
      }
    }
    return { db, work, withTable };
  },

  prisma(connectionString) {
    const db = require('../../clients/node/tests/prisma').newPrisma(new Pool({ connectionString }));
    const work = (tx, id) => tx.$executeRaw`INSERT INTO shipment VALUES (${id})`;
    const withTable = (id) => db.$transaction(async (tx) => {
      const inserted = await tx.$executeRaw`
        INSERT INTO tuned_inbox VALUES (${id}::uuid, now(), 1) ON CONFLICT DO NOTHING`;
      if (inserted) await work(tx, id);
    }, { timeout: 60_000 });
    return { db, work, withTable };
  },

  drizzle(connectionString) {
    const { sql } = require('drizzle-orm');
    const pool = new Pool({ connectionString });
    const db = require('drizzle-orm/node-postgres').drizzle(pool);
    const work = (tx, id) => tx.execute(sql`INSERT INTO shipment VALUES (${id})`);
    const withTable = (id) => db.transaction(async (tx) => {
      const { rowCount } = await tx.execute(
        sql`INSERT INTO tuned_inbox VALUES (${id}::uuid, now(), 1) ON CONFLICT DO NOTHING`);
      if (rowCount) await work(tx, id);
    });
    return { db: pool, work, withTable };
  },

  kysely(connectionString) {
    const { Kysely, PostgresDialect, sql } = require('kysely');
    const db = new Kysely({ dialect: new PostgresDialect({ pool: new Pool({ connectionString }) }) });
    const work = (tx, id) => sql`INSERT INTO shipment VALUES (${id})`.execute(tx);
    const withTable = (id) => db.transaction().execute(async (tx) => {
      const { numAffectedRows } = await sql`
        INSERT INTO tuned_inbox VALUES (${id}::uuid, now(), 1) ON CONFLICT DO NOTHING`.execute(tx);
      if (numAffectedRows) await work(tx, id);
    });
    return { db, work, withTable };
  },

  knex(connection) {
    const db = require('knex')({ client: 'pg', connection });
    const work = (tx, id) => tx.raw('INSERT INTO shipment VALUES (?)', [id]);
    const claim = CLAIM.replace('$1', '?');
    const withTable = (id) => db.transaction(async (tx) => {
      if ((await tx.raw(claim, [id])).rowCount) await work(tx, id);
    }, { doNotRejectOnRollback: false });
    return { db, work, withTable };
  },

  async typeorm(url) {
    const { DataSource } = require('typeorm');
    const db = await new DataSource({ type: 'postgres', url }).initialize();
    const work = (tx, id) => tx.query(WORK, [id]);
    const withTable = (id) => db.transaction(async (tx) => {
      if ((await tx.query(`${CLAIM} RETURNING 1`, [id])).length) await work(tx, id);
    });
    return { db, work, withTable };
  },

  sequelize(url) {
    const { Sequelize } = require('sequelize');
    const db = new Sequelize(url, { logging: false });
    const work = (transaction, id) => db.query(WORK, { bind: [id], transaction });
    const withTable = (id) => db.transaction(async (transaction) => {
      const [, inserted] = await db.query(CLAIM, { bind: [id], transaction });
      if (inserted) await work(transaction, id);
    });
    return { db, work, withTable };
  },
};

async function main(library, ...urls) {
  const targets = await Promise.all(urls.map(async (url) => {
    const { db, work, withTable } = await libraries[library](url);
    return url.endsWith('/tuned') ? withTable : (id) => {
      globalThis.pool = db; // the name in Drizzle's lines
      return once(db, id, 'inventory', (tx) => work(tx, id));
    };
  }));
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [target, ...ids] = line.split(' ');
    for (const id of ids) await targets[target](id);
    console.log('done');
  }
  process.exit();
}

main(...process.argv.slice(2));
