// Pools, clients and adapters that a program shares with the package, or has customized.
'use strict';

const assert = require('node:assert/strict');
const { AsyncLocalStorage } = require('node:async_hooks');
const { drizzle } = require('drizzle-orm/node-postgres');
const { fromDrizzle } = require('idem-inbox/drizzle');
const { fromKysely } = require('idem-inbox/kysely');
const { fromPool } = require('idem-inbox/pg');
const { fromPrisma } = require('idem-inbox/prisma');
const { Kysely, PostgresDialect } = require('kysely');
const { newPrisma } = require('../../../../clients/node/tests/prisma');
const { program, until } = require('./world');

class OwnAdapter {
  #pool;

  constructor(pool) { this.#pool = pool; }

  async transaction(work) {
    const client = await this.#pool.connect();
    try {
      await client.query('BEGIN');
      const result = await work({ client });
      await client.query('COMMIT');
      return result;
    } catch (error) {
      await client.query('ROLLBACK');
      throw error;
    } finally {
      client.release();
    }
  }

  query({ client }, text, values) { return client.query(text, values); }
}

const ADAPTERS = {
  pg: fromPool,
  Drizzle: (pool) => fromDrizzle(drizzle(pool)),
  Kysely: (pool) => fromKysely(new Kysely({ dialect: new PostgresDialect({ pool }) }), pool),
  Prisma: (pool) => fromPrisma(newPrisma(pool), { timeout: 100_000, maxWait: 100_000 }),
  'own adapter': (pool) => Object.freeze(new OwnAdapter(pool)),
};

/** Takes a success, a duplicate and a failure through an inbox and through a runner. */
async function exercise({ name, inbox, runner, inserted, letters, logged }, adapter) {
  async function handler(tx, { id }) {
    await adapter.query(tx, `INSERT INTO ${name} VALUES ($1)`, [id]);
    if (id.endsWith('fails')) await adapter.query(tx, 'SELECT 1 / 0', []);
  }
  const consumer = runner(handler, { slots: 1 }, adapter);
  for (const id of ['a', 'a', 'fails']) {
    await inbox({}, adapter).process({ id: `inbox ${id}` }, handler);
    await consumer.handle({ id: `runner ${id}` });
  }
  await consumer.stop();
  assert.deepEqual(await inserted(), ['inbox a', 'runner a']);
  assert.equal((await letters()).length, 2);
  assert.deepEqual(logged.filter((line) => !line.includes('division by zero')), []);
}

for (const [library, adapterOf] of Object.entries(ADAPTERS)) {
  program(`${library}: the pool gets its connections back as they were`, async (world) => {
    const pool = world.newPool({ max: 2, idleTimeoutMillis: 0 });
    const borrowAll = () => Promise.all([pool.connect(), pool.connect()]);
    async function describe(client) {
      const { rows } = await client.query(`SELECT pg_backend_pid(), now() = statement_timestamp(),
        (SELECT json_object_agg(name, setting) FROM pg_settings WHERE name ~ '_timeout$')`);
      client.release();
      return rows[0];
    }
    const sessions = async () => new Set(await Promise.all((await borrowAll()).map(describe)));
    const before = await sessions();
    await exercise(world, adapterOf(pool));
    assert.deepEqual(await sessions(), before);
    assert.equal((await pool.query('SELECT')).rowCount, 1); // which passes a callback to connect()
  });

  program(`${library}: a wrapper can set a tenant, and a handler can use the adapter`, async (world) => {
    const inner = adapterOf(world.newPool());
    const tenant = new AsyncLocalStorage();
    const adapter = {
      ...inner,
      query: inner.query,
      transaction: (work) => inner.transaction(async (tx) => {
        await inner.query(tx, "SELECT set_config('app.tenant', $1, true)", [tenant.getStore() ?? '']);
        return work(tx);
      }),
    };
    const record = (tx) => inner.query(tx, `INSERT INTO ${world.name} SELECT current_setting('app.tenant')`, []);
    const consumer = world.runner(async (tx, { id }) => {
      await tenant.run(`audit ${id}`, () => adapter.transaction(record));
      await record(tx);
      if (id === 'fails') throw new Error();
    }, {}, adapter);
    await Promise.all(['a', 'fails'].map((id) => tenant.run(id, () => consumer.handle({ id }))));
    assert.deepEqual(await world.inserted(), ['a', 'audit a', 'audit fails']);
  });
}

program('a pool may have a query timeout, and serializable transactions', (world) => exercise(world,
  fromPool(world.newPool({ query_timeout: 100_000, options: '-c default_transaction_isolation=serializable' }))));

program("a write to a program's read-only replica fails only that message", async (world) => {
  const { runner, newPool, insert, inserted, letters } = world;
  const replica = newPool({ options: '-c default_transaction_read_only=on' });
  const consumer = runner((tx, message) => insert(message.id === 'astray' ? replica : tx, message));
  for (const id of ['astray', 'b']) await consumer.handle({ id });
  assert.match((await letters())[0].error, /read-only transaction/);
  assert.deepEqual(await inserted(), ['b']);
});

program('receive() waits for a handler that holds the same message', async (world) => {
  const { name, runner, rows, newPool, insert, inserted } = world;
  let received;
  const consumer = runner(async (tx, message) => {
    received = consumer.receive({ id: 'a' });
    await until(async () => (await rows(
      "SELECT FROM pg_stat_activity WHERE application_name = $1 AND wait_event_type = 'Lock'", name)).length);
    await insert(tx, message);
  }, {}, fromPool(newPool({ application_name: name })));
  await consumer.handle({ id: 'a' });
  await received;
  assert.deepEqual(await inserted(), ['a']);
});

program('a role needs no right to use PL/pgSQL', async (world) => {
  const { name, rows, newPool } = world;
  await rows(`REVOKE USAGE ON LANGUAGE plpgsql FROM PUBLIC; CREATE ROLE ${name} LOGIN;
    GRANT INSERT ON ${name} TO ${name};
    SELECT idem_grant('${name}', 'consumer'), idem_register('${name}', owner => '${name}')`);
  await exercise(world, fromPool(newPool({ user: name })));
});
