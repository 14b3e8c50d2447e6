// Each adapter's send(), beyond what clients/tests/contract covers.
'use strict';

const assert = require('node:assert/strict');
const { drizzle } = require('drizzle-orm/node-postgres');
const { Relay, UsageError, install, installSql } = require('idem-inbox');
const { send: sendOnClient } = require('idem-inbox/pg');
const { CamelCasePlugin, Kysely, PostgresDialect } = require('kysely');
const { Client } = require('pg');
const { newPool, testPool } = require('./drivers');
const { newPrisma } = require('./prisma');

/** Each returns the library's database, and a function that runs a transaction on it. */
const LIBRARIES = {
  pg: (pool) => [pool, require('idem-inbox/pg').fromPool(pool).transaction],
  drizzle: (pool) => [drizzle(pool), (work) => drizzle(pool).transaction(work)],
  kysely(pool) {
    const db = new Kysely({ dialect: new PostgresDialect({ pool }), plugins: [new CamelCasePlugin()] });
    return [db, (work) => db.transaction().execute(work)];
  },
  prisma(pool) {
    const prisma = newPrisma(pool);
    return [prisma, (work) => prisma.$transaction(work, { maxWait: 60_000, timeout: 120_000 })];
  },
};

const MISTAKES = [
  ['', 'x'], ['out', {}], ['out', 'x', { tenant: 'a header' }], ['out', 'x', { schema: 'nowhere' }],
  ['out', 'x', { properties: { content_type: 'a' } }], ['out', 'x', { properties: { type: 7 } }],
  ['out', 'x', { properties: { orderingKey: 0.5 } }], ['out', 'x', { properties: { isEffect: 'yes' } }],
];

for (const [name, open] of Object.entries(LIBRARIES)) {
  testPool(`${name}: send() needs a transaction, which survives its refusals`, async (world) => {
    const { database, consumer, inbox } = world;
    const { send } = require(`idem-inbox/${name}`);
    const [db, transact] = open(newPool(database, { max: 1 }));
    await assert.rejects(send(db, consumer, 'out', 'x'), /UsageError: .*an open transaction/);

    const bodies = [null, Buffer.of(255)];
    const ids = await transact(async (tx) => {
      for (const mistake of MISTAKES) await assert.rejects(send(tx, consumer, ...mistake), UsageError);
      return Promise.all(bodies.map((body) => send(tx, consumer, 'out', body, { properties: { key: 'k' } })));
    });
    const published = new Map();
    const publish = ({ id, body, headers, properties }) => { published.set(id, [body, headers, properties.key]); };
    await inbox({ publish }).sweep(0);
    assert.deepEqual(published, new Map(ids.map((id, i) => [id, [bodies[i], {}, Buffer.from('k')]])));
  });
}

testPool('a relay without a publisher refuses to start', async ({ adapter, consumer }) => {
  await assert.rejects(new Relay(adapter, consumer).start(), /UsageError: .*publish or effects/);
});

/** Returns a client with a connection of its own. */
async function connect({ t, database }, options) {
  const client = new Client({ database, ...options });
  await client.connect();
  t.after(() => client.end());
  return client;
}

async function sendAndCommit(client, sender, body, { before = '', ...options } = {}) {
  await client.query(`BEGIN; ${before}`);
  await sendOnClient(client, sender, 'out', body, options);
  await client.query('COMMIT');
}

testPool('a connection that knows the inbox still needs a transaction', async (world) => {
  const { consumer, value } = world;
  const client = await connect(world, { user: 'app' });
  const send = () => sendOnClient(client, consumer, 'out', 'x');
  await sendAndCommit(client, consumer, 'x');
  await assert.rejects(send(), /an open transaction/);
  await client.query('BEGIN');
  await Promise.all([client.query('COMMIT'), assert.rejects(send(), /an open transaction/)]);
  await Promise.all([client.query('BEGIN'), send()]);
  await client.query('COMMIT');
  assert.equal(await value('SELECT unsent::int FROM idem_backlog WHERE consumer = $consumer'), 2);
});

testPool('a connection keeps to the inbox that it has found', async (world) => {
  const database = 'idem_node_requests';
  await world.execute(`DROP DATABASE IF EXISTS ${database} (FORCE)`);
  await world.execute(`CREATE DATABASE ${database}`);
  const client = await connect(world, { database });
  const bodiesIn = async (schema) => (await client.query(
    `SELECT convert_from(body, 'UTF8') AS body FROM ${schema}.idem_outbox ORDER BY stored_at`))
    .rows.map(({ body }) => body);
  const installLater = installSql('north');

  await install(client, 'dropped');
  await sendAndCommit(client, 'web', 'first test');
  await client.query('DROP SCHEMA dropped CASCADE');
  await install(client, 'south');
  await sendAndCommit(client, 'web', 'the only one');
  await client.query(installLater);
  await sendAndCommit(client, 'web', 'the same', { before: 'SET LOCAL search_path = north' });
  for (const schema of ['north', 'south', 'north']) await sendAndCommit(client, 'web', 'named', { schema });
  assert.deepEqual([await bodiesIn('north'), await bodiesIn('south')], [
    ['named', 'named'], ['the only one', 'the same', 'named']]);
});
