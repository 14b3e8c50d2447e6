// Makes the usual libraries of Node.js fail in a runner's handler; see services.py.
'use strict';

const axios = require('axios');
const { drizzle } = require('drizzle-orm/node-postgres');
const columns = require('drizzle-orm/pg-core');
const { Runner } = require('idem-inbox');
const { fromPool } = require('idem-inbox/pg');
const pg = require('pg');
const { DataTypes, Sequelize } = require('sequelize');
const { z } = require('zod');
const { newPrisma } = require('../../../clients/node/tests/prisma');

const pool = new pg.Pool({ max: 20 });
const prisma = newPrisma(pool);
const knex = require('knex')({ client: 'pg', connection: {} });
const sequelize = new Sequelize(
  { dialect: 'postgres', host: process.env.PGHOST, port: process.env.PGPORT, logging: false });
const Purchase = sequelize.define('purchase', {
  id: { type: DataTypes.TEXT, primaryKey: true }, name: DataTypes.TEXT, copies: DataTypes.INTEGER,
}, { freezeTableName: true, timestamps: false });
const purchase = columns.pgTable(
  'purchase', { id: columns.text(), name: columns.text(), copies: columns.integer() });
const INSERT = 'INSERT INTO purchase VALUES ($1, $2, $3)';

function fail(text) {
  throw new Error(text);
}

const LIBRARIES = {
  http: {
    async fetch({ url, seconds }) {
      const response = await fetch(url, { signal: AbortSignal.timeout(seconds * 1000) });
      fail(`${response.url} returned ${response.status}`);
    },
    axios: ({ url, seconds }) => axios.get(url, { timeout: seconds * 1000 }),
    async got({ url, seconds }) {
      const { got } = await import('got');
      await got(url, { timeout: { request: seconds * 1000 }, retry: { limit: 0 } });
    },
  },
  body: {
    'fetch, text': async ({ url }) => fail(await (await fetch(url)).text()),
    'fetch, JSON': async ({ url }) => fail(JSON.stringify(await (await fetch(url)).json())),
  },
  json: { JSON: ({ text }) => JSON.parse(text) },
  model: {
    zod: ({ text }) => z.object({ name: z.string(), copies: z.number() }).parse(JSON.parse(text)),
    object: ({ text }) => [JSON.parse(text).name.trim(), JSON.parse(text).copies.toFixed()],
  },
  insert: {
    pg: (row) => pool.query(INSERT, Object.values(row)),
    Knex: (row) => knex('purchase').insert(row),
    'Knex, batch': (row) => knex('purchase').insert(
      [row, ...Array.from({ length: 110 }, (_, id) => ({ ...row, id }))]),
    Drizzle: (row) => drizzle(pool).insert(purchase).values(row),
    Sequelize: (row) => Purchase.create(row),
    Prisma: (row) => prisma.$executeRawUnsafe(INSERT, ...Object.values(row)),
  },
  query: { pg: ({ text }) => pool.query(text), Prisma: ({ text }) => prisma.$queryRawUnsafe(text) },
  own: { handler: ({ text }) => fail(text) },
};

async function handler(tx, message) {
  const { library, kind, input } = JSON.parse(message.body);
  await LIBRARIES[kind][library](input);
}

async function main() {
  const logger = { debug() {}, info() {}, warn() {}, error() {} };
  const runner = new Runner(fromPool(pool), 'node', handler, { logger });
  await runner.start();
  for (const { kind, id, input } of JSON.parse(process.env.INPUTS)) {
    await Promise.all(Object.keys(LIBRARIES[kind]).map((library) => runner.handle(
      { id: `${library}|${id}`, body: JSON.stringify({ library, kind, input }) })));
  }
  await runner.stop();
  await Promise.all([pool.end(), knex.destroy(), sequelize.close()]);
}

main();
