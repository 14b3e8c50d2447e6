// The drivers that the tests run on, and a second session to watch them.
'use strict';

const { randomUUID } = require('node:crypto');
const { readFileSync } = require('node:fs');
const { after, test } = require('node:test');
const { sql } = require('drizzle-orm');
const { drizzle } = require('drizzle-orm/node-postgres');
const { Inbox } = require('idem-inbox');
const { fromPool } = require('idem-inbox/pg');
const { CamelCasePlugin, CompiledQuery, Kysely, PostgresDialect } = require('kysely');
const { Client, Pool } = require('pg');

/** Returns an adapter as the README shows it. */
function fromReadme(name, db) {
  const readme = readFileSync(`${__dirname}/../../../clients/node/README.md`, 'utf8');
  const [, source] = readme.match(new RegExp(`^const ${name}[^=]* = (\\{.*?^\\});`, 'ms'));
  return new Function('db', 'sql', 'CompiledQuery', `return ${source}`)(db, sql, CompiledQuery);
}

function newPool(database, options) {
  const pool = new Pool({ database, user: 'app', ...options });
  after(() => pool.end());
  return pool;
}

/** As the README says to for a query builder. */
function survivingOutages(pool) {
  return pool.on('error', () => {}).on('connect', (client) => client.on('error', () => {}));
}

const bouncer = { host: '127.0.0.1', port: process.env.BOUNCER_PORT };
const DRIVERS = [
  ['pg', 'extension', fromPool(newPool('extension'))],
  ['pg behind PgBouncer', 'portable', fromPool(newPool('portable', bouncer))],
  ['Drizzle', 'portable', fromReadme('drizzleAdapter', drizzle(survivingOutages(newPool('portable'))))],
  ['Kysely behind PgBouncer', 'extension', fromReadme('kyselyAdapter', new Kysely({
    dialect: new PostgresDialect({ pool: survivingOutages(newPool('extension', bouncer)) }),
    plugins: [new CamelCasePlugin()],
  }))],
];

/** Runs the body on each driver, with a new consumer. */
function testDrivers(title, body, drivers = DRIVERS) {
  for (const [name, database, adapter] of drivers) {
    test(`${name}, ${database}: ${title}`, async (t) => {
      const consumer = randomUUID();
      const other = new Client({ database });
      await other.connect();
      t.after(() => other.end());
      const expand = (text) => text.replaceAll('$consumer', `'${consumer}'`);
      const execute = (text, values) => other.query({ text: expand(text), values, rowMode: 'array' });
      const value = async (text) => (await execute(text)).rows[0][0];
      await execute("SELECT start_scenario(), idem_register($consumer, owner => 'app')");
      await body({
        adapter, consumer, other, expand, execute, value,
        inbox: (options) => new Inbox(adapter, consumer, { schema: 'In box', pauseMs: 0, ...options }),
        effects: () => value('SELECT effects()'),
        dead: () => value('SELECT dead($consumer)'),
      });
    });
  }
}

module.exports = { DRIVERS, testDrivers };
