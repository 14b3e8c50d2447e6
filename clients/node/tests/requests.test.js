// Each adapter's send(), beyond what test/runner/contract covers.
'use strict';

const assert = require('node:assert/strict');
const { drizzle } = require('drizzle-orm/node-postgres');
const { Relay, UsageError } = require('idem-inbox');
const { CamelCasePlugin, Kysely, PostgresDialect } = require('kysely');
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
    const publish = ({ id, body, headers, properties }) => published.set(id, [body, headers, properties.key]);
    await inbox({ publish }).sweep(0);
    assert.deepEqual(published, new Map(ids.map((id, i) => [id, [bodies[i], {}, Buffer.from('k')]])));
  });
}

testPool('a relay without a publisher refuses to start', async ({ adapter, consumer }) => {
  await assert.rejects(new Relay(adapter, consumer).start(), /UsageError: .*publish or effects/);
});
