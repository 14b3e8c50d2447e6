// The private members of the adapters' libraries work, and the package warns if they do not.
'use strict';

const assert = require('node:assert/strict');
const { PrismaPg } = require('@prisma/adapter-pg');
const { drizzle } = require('drizzle-orm/node-postgres');
const { fromDrizzle } = require('idem-inbox/drizzle');
const { fromKysely } = require('idem-inbox/kysely');
const { fromPool } = require('idem-inbox/pg');
const { fromPrisma } = require('idem-inbox/prisma');
const { Kysely, PostgresDialect } = require('kysely');
const { newPool, nothing, testDrivers, testPool } = require('./drivers');
const { PrismaClient, newPrisma } = require('./prisma');

const PATIENT = { maxWait: 60_000, timeout: 120_000 };

/** Returns the warnings of a runner's start. Messages are then processed, and add none. */
async function warningsOf({ t, runner, inbox }, adapter) {
  const { mock } = t.mock.method(process, 'emitWarning', nothing);
  const consumer = runner(nothing, {}, adapter);
  await consumer.start();
  const warnings = mock.calls.map((call) => call.arguments[0]);
  await Promise.all([1, 2].map((id) => consumer.handle({ id })));
  assert.equal((await inbox({}, adapter).process({ id: 1 }, nothing)).outcome, 'duplicate');
  await consumer.stop();
  assert.equal(mock.callCount(), warnings.length);
  return warnings;
}

async function assertWarns(world, adapter, pattern) {
  const warnings = await warningsOf(world, adapter);
  assert.equal(warnings.length, 1);
  assert.match(warnings[0], pattern);
}

testDrivers('the tested versions cause no warning', async (world) => {
  assert.deepEqual(await warningsOf(world, world.adapter), []);
});

testPool('a pool that Prisma has created causes no warning', async (world) => {
  const prisma = newPrisma({ database: world.database, user: 'app' });
  world.t.after(() => prisma.$disconnect());
  assert.deepEqual(await warningsOf(world, fromPrisma(prisma, PATIENT)), []);
});

function prismaHiding(pool) {
  const factory = new PrismaPg(pool);
  async function connect() {
    return Object.assign(await factory.connect(), { underlyingDriver: undefined });
  }
  const adapter = { provider: factory.provider, adapterName: factory.adapterName, connect };
  return fromPrisma(new PrismaClient({ adapter }), PATIENT);
}

testPool('a Prisma that hides its pool causes a warning', async (world) => {
  await assertWarns(world, prismaHiding(newPool(world.database)), /Prisma.*outlast the time limit/);
});

testPool("a pool that is not Kysely's causes a warning", async (world) => {
  const kysely = new Kysely({ dialect: new PostgresDialect({ pool: newPool(world.database) }) });
  await assertWarns(world, fromKysely(kysely, newPool(world.database)), /Kysely.*PostgresDialect/);
});

testPool('a Drizzle that keeps to its own connection is refused', async ({ database, runner, inbox }) => {
  const db = drizzle(newPool(database));
  const { session } = db._;
  session.transaction = session.transaction.bind(session);
  const refusal = { name: 'UsageError', message: /Drizzle.*without its claim/ };
  await assert.rejects(runner(assert.fail, {}, fromDrizzle(db)).start(), refusal);
  await assert.rejects(inbox({}, fromDrizzle(db)).process({ id: 'a' }, assert.fail), refusal);
});

testPool('if its pool is out of reach, a lost ROLLBACK of Prisma commits no failed work', async (world) => {
  world.t.mock.method(process, 'emitWarning', nothing);
  let losesRollback = true;
  const pool = newPool(world.database, { max: 1 }).on('connect', (client) => {
    const query = client.query.bind(client);
    client.query = (config, ...rest) => {
      if (!losesRollback || (config.text ?? config) !== 'ROLLBACK') return query(config, ...rest);
      losesRollback = false;
      return Promise.reject(new Error('Query read timeout'));
    };
  });
  const adapter = prismaHiding(pool);
  const inbox = world.inbox({ attempts: 1 }, adapter);
  await inbox.process({ id: 'a', body: '' }, async (tx) => {
    await adapter.query(tx, "INSERT INTO effect VALUES ('failed')", []);
    throw new Error('no such customer');
  });
  assert.deepEqual([losesRollback, await world.effects(), await world.listed()], [false, [], { a: 'retrying' }]);
});

for (const member of ['secretKey', '_connecting']) {
  testPool(`a node-postgres without ${member} causes a warning`, async (world) => {
    const pool = newPool(world.database).on('connect', (client) => delete client[member]);
    await assertWarns(world, fromPool(pool), RegExp(`lacks ${member}`));
  });
}
