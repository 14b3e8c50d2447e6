// What each query builder does differently: its errors, its transactions and outages.
'use strict';

const assert = require('node:assert/strict');
const { spawn } = require('node:child_process');
const { once } = require('node:events');
const { existsSync, mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { test } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');
const { sql } = require('drizzle-orm');
const { drizzle } = require('drizzle-orm/node-postgres');
const { pgTable, text } = require('drizzle-orm/pg-core');
const { Inbox, UsageError } = require('idem-inbox');
const { fromDrizzle } = require('idem-inbox/drizzle');
const { fromKysely } = require('idem-inbox/kysely');
const { fromPrisma } = require('idem-inbox/prisma');
const { Kysely, PostgresDialect } = require('kysely');
const { Client, Pool } = require('pg');
const { Sequelize } = require('sequelize');
const {
  ADAPTERS, newPool, nothing, startRelay, testDrivers, testPool, verdicts,
} = require('./drivers');
const { newPrisma } = require('./prisma');
const { DATABASES, NEEDS_BOUNCER, SERVER } = require('./servers');

const effect = pgTable('effect', { body: text() });

/** With the library's own interface. */
function insert(tx, { body }) {
  if (tx.insertInto) return tx.insertInto('effect').values({ body }).execute();
  if (tx.effect) return tx.effect.create({ data: { body } });
  return (tx.insert ? tx : drizzle(tx)).insert(effect).values({ body });
}

/** A batch in which one message violates a unique constraint. */
async function checkUniqueViolation({ t, execute, effects, value }, inbox, handler) {
  await execute('CREATE UNIQUE INDEX once ON effect (body)');
  try {
    const results = await inbox.processBatch([...'aab'].map((body, id) => ({ id, body })), handler);
    assert.deepEqual([verdicts(results), await effects()], [['ack', 'dead', 'ack'], ['a', 'b']], t.name);
    assert.match(await value('SELECT error FROM idem_attention WHERE consumer = $consumer'), /unique/i);
  } finally {
    await execute('DROP INDEX once');
  }
}

testDrivers('a unique violation is a failure of its message', (world) =>
  checkUniqueViolation(world, world.inbox(), insert));

testPool("Sequelize's wrapped errors are understood, and those of its hooks logged", async (world) => {
  const sequelize = new Sequelize(world.database, 'app', null, {
    dialect: 'postgres', host: process.env.PGHOST, port: process.env.PGPORT, logging: false,
  });
  world.t.after(() => sequelize.close());
  assert.throws(() => new Inbox(sequelize, 'c'), UsageError);
  const adapter = {
    transaction: (work) => sequelize.transaction(work),
    query: async (transaction, query, bind) => ({ rows: (await sequelize.query(query, { bind, transaction }))[0] }),
  };
  const handler = (tx, { body }) => adapter.query(tx, 'INSERT INTO effect VALUES ($1)', [body]);
  await checkUniqueViolation(world, world.inbox({}, adapter), handler);
  await world.runner(handler, {}, adapter).handle({ id: 'by a runner', body: 'c' });
  assert.deepEqual(await world.effects(), [...'abc']);

  const result = await world.inbox({}, adapter).process({ id: 'hook', body: 'x' },
    (tx) => tx.afterCommit(() => sequelize.query("SELECT fail('P0001')")));
  assert.equal(result.verdict, 'ack');
  assert.match(world.logged.at(-1), /'hook': error at commit .*planned failure/);
});

testDrivers('a failing query that was not awaited is not acknowledged', async ({ adapter, inbox }) => {
  // The second query starts after the handler has returned, and precedes the COMMIT.
  await assert.rejects(inbox().process({ id: 'a' }, (tx) => {
    adapter.query(tx, 'SELECT pg_sleep(0.01)::text', []).then(() => adapter.query(tx, 'SELECT 1 / 0', [])).catch(nothing);
  }), UsageError);
  assert.equal((await inbox().process({ id: 'a' }, nothing)).outcome, 'claimed');
});

testDrivers('a queued query does not outlive a failed handler', async (world) => {
  const { adapter, inbox, runner, effects } = world;
  const queries = [];
  const fail = (tx) => adapter.query(tx, "SELECT fail('22000')::text", []);
  function handler(tx, { id }) {
    const first = id === 'in SQL' ? fail(tx) : Promise.reject(new Error());
    queries.push(Promise.allSettled([...'abc'].map((body) => insert(tx, { body }))));
    return first;
  }
  await inbox().process({ id: 'in SQL' }, handler);
  await runner(handler).handle({ id: 'at once' });
  await Promise.all(queries);
  assert.deepEqual(await effects(), []);
});

testPool('Drizzle keeps its schema and its savepoints', async ({ database, inbox }) => {
  const adapter = fromDrizzle(drizzle(newPool(database), { schema: { effect } }));
  const { value } = await inbox({}, adapter).process({ id: 'a', body: 'kept' }, async (tx, message) => {
    await tx.transaction((savepoint) => insert(savepoint, message));
    await tx.transaction((savepoint) => savepoint.execute(sql`DELETE FROM effect; SELECT 1 / 0`)).catch(nothing);
    return { rows: await tx.query.effect.findMany(), late: tx.delete(effect) };
  });
  assert.deepEqual(value.rows, [{ body: 'kept' }]);
  await assert.rejects(async () => value.late, ({ cause }) => cause instanceof UsageError);
});

testPool("Prisma's time limit holds back only the slow message", async ({ database, inbox, effects }) => {
  const adapter = fromPrisma(newPrisma(newPool(database)), { maxWait: 60_000, timeout: 1500 });
  const results = await inbox({}, adapter).processBatch([{ id: 1, body: 'slow' }, { id: 2, body: 'fast' }],
    async (tx, message) => {
      await insert(tx, message);
      while (message.body === 'slow') await tx.$executeRaw`SELECT pg_sleep(0.1)`;
    });
  assert.deepEqual([verdicts(results), results[0].error.code, await effects()], [['retry', 'ack'], 'P2028', ['fast']]);
});

test('an adapter that could not commit is refused', async () => {
  const pool = newPool(DATABASES.extension);
  const kysely = new Kysely({ dialect: new PostgresDialect({ pool }) });
  assert.throws(() => fromDrizzle(drizzle(new Client())), UsageError);
  assert.throws(() => fromKysely(kysely), UsageError);
  await drizzle(pool).transaction(async (tx) => assert.throws(() => fromDrizzle(tx), UsageError));
  await kysely.transaction().execute(async (tx) => assert.throws(() => fromKysely(tx, pool), UsageError));
  await newPrisma(pool).$transaction(
    async (tx) => assert.throws(() => fromPrisma(tx), UsageError), { maxWait: 60_000 });
  const prisma8 = { orm: {}, transaction() {} };
  assert.throws(() => fromPrisma(prisma8), { name: 'UsageError', message: /needs Prisma 7/ });
});

/** Starts a PgBouncer whose way to the server can be cut. Returns its address and the switch. */
async function startBouncer(t) {
  const host = mkdtempSync(`${tmpdir()}/bouncer`);
  const { setUp } = await startRelay(t, SERVER, { path: `${host}/.s.PGSQL.1` });
  writeFileSync(`${host}/ini`, ['[databases]', `* = host=${host} port=1 user=app`, '[pgbouncer]',
    `unix_socket_dir = ${host}`, 'listen_port = 2', 'auth_type = any', 'pool_mode = transaction',
    'query_wait_timeout = 0.3', 'client_login_timeout = 0.3', 'server_login_retry = 0.1'].join('\n'));
  const bouncer = spawn('/usr/sbin/pgbouncer', [`${host}/ini`], { stdio: 'ignore' });
  const exited = once(bouncer, 'exit');
  t.after(async () => {
    bouncer.kill('SIGKILL');
    await exited;
    rmSync(host, { recursive: true });
  });
  while (!existsSync(`${host}/.s.PGSQL.2`) && bouncer.exitCode === null) await sleep(10);
  return [{ host, port: 2 }, setUp];
}

for (const [name, makeAdapter] of Object.entries(ADAPTERS)) {
  testPool(`${name} recovers from an outage behind PgBouncer`, async ({ t, database, inbox, effects }) => {
    const [address, setUp] = await startBouncer(t);
    const pool = new Pool({ ...address, database, user: 'app', max: 2 });
    const consumer = inbox({ attempts: 1 }, makeAdapter(pool));
    async function deliver(id) {
      for (let i = 0; (await consumer.process({ id, body: id }, insert)).verdict !== 'ack'; i++) {
        assert.ok(i < 1000);
        await sleep(20);
      }
    }

    await Promise.all([...'ab'].map(deliver));
    // One connection is lost in a handler, and the other fails in BEGIN.
    const results = [await consumer.process({ id: 'c' }, async () => { setUp(false); await sleep(20); })];
    for (const id of 'de') {
      results.push(await consumer.process({ id }, nothing));
      assert.equal(pool.totalCount, pool.idleCount, 'every client is returned');
    }
    assert.deepEqual(verdicts(results), ['retry', 'retry', 'retry']);
    setUp(true);
    await Promise.all([...'cde'].map(deliver));
    assert.deepEqual(await effects(), [...'abcde']);
    await pool.end();
  }, NEEDS_BOUNCER);
}
