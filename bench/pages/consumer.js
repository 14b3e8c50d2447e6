// consumer.js LIBRARY URL...: the Node.js side of measure.py. The module printed is the page's.
'use strict';

const readline = require('node:readline');
const { Pool } = require('pg');
const { once } = require('printed');

const { CONSUMER } = process.env;
const CLAIM = 'INSERT INTO tuned_inbox VALUES ($1::uuid, now(), 1) ON CONFLICT DO NOTHING';
const WORK = 'INSERT INTO shipment VALUES ($1)';
const CHECK = 'SELECT 1';

// Each returns the library's handle, its work, its check, and a transaction that claims with the table.
const libraries = {
  pg(connectionString) {
    const db = new Pool({ connectionString, connectionTimeoutMillis: 10_000 });
    const work = (tx, id) => tx.query(WORK, [id]);
    const check = (tx) => tx.query(CHECK);
    async function withTable(id, ifNew) {
      const tx = await db.connect();
      let failed = true;
      try {
        const [, { rowCount }] = await tx.query(`BEGIN; ${CLAIM.replace('$1', tx.escapeLiteral(id))}`);
        if (rowCount) await ifNew(tx, id);
        await tx.query('COMMIT');
        failed = false;
      } finally {
        tx.release(failed);
      }
    }
    return { db, work, check, withTable };
  },

  prisma(connectionString) {
    const db = require('../../clients/node/tests/prisma').newPrisma(new Pool({ connectionString }));
    const work = (tx, id) => tx.$executeRaw`INSERT INTO shipment VALUES (${id})`;
    const check = (tx) => tx.$executeRaw`SELECT 1`;
    const withTable = (id, ifNew) => db.$transaction(async (tx) => {
      const inserted = await tx.$executeRaw`
        INSERT INTO tuned_inbox VALUES (${id}::uuid, now(), 1) ON CONFLICT DO NOTHING`;
      if (inserted) await ifNew(tx, id);
    }, { maxWait: 10_000, timeout: 2 ** 31 - 1 });
    return { db, work, check, withTable };
  },

  async prisma8(url) {
    const { defineContract, postgres18, postgresDriver } = await import('@prisma/orm-postgres/contract-builder');
    const { default: postgres } = await import('@prisma/orm-postgres/runtime');
    const contract = defineContract({ requiredCapabilities: [...postgres18, ...postgresDriver] }, () => ({ models: {} }));
    // With a pool of ours, each transaction would take a round trip for the session's settings.
    const db = postgres({ contract, url, verifyContractSignature: false });
    const execute = (tx, statement) => tx.execute(statement.affectedCount().build());
    const work = (tx, id) => execute(tx, db.raw.sql`INSERT INTO shipment VALUES (${id})`);
    const check = (tx) => execute(tx, db.raw.sql`SELECT 1`);
    const withTable = (id, ifNew) => db.transaction(async (tx) => {
      const { affectedRows } = await execute(
        tx, db.raw.sql`INSERT INTO tuned_inbox VALUES (${id}::uuid, now(), 1) ON CONFLICT DO NOTHING`);
      if (affectedRows) await ifNew(tx, id);
    }, { timeout: null });
    return { db, work, check, withTable };
  },

  drizzle(connectionString) {
    const { sql } = require('drizzle-orm');
    const pool = new Pool({ connectionString });
    const db = require('drizzle-orm/node-postgres').drizzle(pool);
    const work = (tx, id) => tx.execute(sql`INSERT INTO shipment VALUES (${id})`);
    const check = (tx) => tx.execute(sql`SELECT 1`);
    const withTable = (id, ifNew) => db.transaction(async (tx) => {
      const { rowCount } = await tx.execute(
        sql`INSERT INTO tuned_inbox VALUES (${id}::uuid, now(), 1) ON CONFLICT DO NOTHING`);
      if (rowCount) await ifNew(tx, id);
    });
    return { db: pool, work, check, withTable };
  },

  kysely(connectionString) {
    const { Kysely, PostgresDialect, sql } = require('kysely');
    const db = new Kysely({ dialect: new PostgresDialect({ pool: new Pool({ connectionString }) }) });
    const work = (tx, id) => sql`INSERT INTO shipment VALUES (${id})`.execute(tx);
    const check = (tx) => sql`SELECT 1`.execute(tx);
    const withTable = (id, ifNew) => db.transaction().execute(async (tx) => {
      const { numAffectedRows } = await sql`
        INSERT INTO tuned_inbox VALUES (${id}::uuid, now(), 1) ON CONFLICT DO NOTHING`.execute(tx);
      if (numAffectedRows) await ifNew(tx, id);
    });
    return { db, work, check, withTable };
  },

  knex(connection) {
    const db = require('knex')({ client: 'pg', connection });
    const work = (tx, id) => tx.raw('INSERT INTO shipment VALUES (?)', [id]);
    const check = (tx) => tx.raw(CHECK);
    const claim = CLAIM.replace('$1', '?');
    const withTable = (id, ifNew) => db.transaction(async (tx) => {
      if ((await tx.raw(claim, [id])).rowCount) await ifNew(tx, id);
    }, { doNotRejectOnRollback: false });
    return { db, work, check, withTable };
  },

  async typeorm(url) {
    const { DataSource } = require('typeorm');
    const db = await new DataSource({ type: 'postgres', url }).initialize();
    const work = (tx, id) => tx.query(WORK, [id]);
    const check = (tx) => tx.query(CHECK);
    const withTable = (id, ifNew) => db.transaction(async (tx) => {
      if ((await tx.query(`${CLAIM} RETURNING 1`, [id])).length) await ifNew(tx, id);
    });
    return { db, work, check, withTable };
  },

  sequelize(url) {
    const { Sequelize } = require('sequelize');
    const db = new Sequelize(url, { logging: false });
    const work = (transaction, id) => db.query(WORK, { bind: [id], transaction });
    const check = (transaction) => db.query(CHECK, { transaction });
    const withTable = (id, ifNew) => db.transaction(async (transaction) => {
      const [, inserted] = await db.query(CLAIM, { bind: [id], transaction });
      if (inserted) await ifNew(transaction, id);
    });
    return { db, work, check, withTable };
  },
};

async function main(library, ...urls) {
  const targets = await Promise.all(urls.map(async (url) => {
    const { db, work, check, withTable } = await libraries[library](url);
    async function workAndCheck(tx, id) {
      await work(tx, id);
      await check(tx);
    }
    if (url.endsWith('/tuned')) return (id) => withTable(id, work);
    if (url.endsWith('/checked')) return (id) => withTable(id, workAndCheck);
    return (id) => once(db, id, CONSUMER, (tx) => work(tx, id));
  }));
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [target, ...ids] = line.split(' ');
    for (const id of ids) await targets[target](id);
    console.log('done');
  }
  process.exit();
}

main(...process.argv.slice(2));
