// Connections that fall silent, break or turn read-only, in the setups that clients/tests/contract lacks.
// The adapters of one test run concurrently, because most of the time goes to waiting.
'use strict';

const assert = require('node:assert/strict');
const { randomUUID } = require('node:crypto');
const { after } = require('node:test');
const { Inbox, Runner } = require('idem-inbox');
const { fromPool } = require('idem-inbox/pg');
const { fromPrisma } = require('idem-inbox/prisma');
const {
  DRIVERS, deferred, newPool, nothing, ownAdapter, startRelay, testDrivers, testPool, until,
} = require('./drivers');
const { newPrisma } = require('./prisma');
const { BOUNCER, NEEDS_BOUNCER, SERVER } = require('./servers');

const SHORT = { timeLimitMs: 1000 };

function discardingAdapter(pool) {
  return { ...ownAdapter(pool), discardConnection: (client) => client.end() };
}

function behindPgBouncer({ options }) {
  return fromPool(newPool(options.database, { ...options, ...BOUNCER }));
}

/** The package has to find the connections of these by itself. */
const MANAGED = {
  'wrapped pg'(pool) {
    const adapter = fromPool(pool);
    return { ...adapter, transaction: (work) => adapter.transaction(work) };
  },
  async 'Prisma with its own pool, connected and extended'({ options }) {
    const prisma = newPrisma({ ...options });
    after(() => prisma.$disconnect());
    await prisma.$connect();
    return fromPrisma(prisma.$extends({}), { maxWait: 60_000, timeout: 120_000 });
  },
};
const ALL = { ...MANAGED, "a user's own": ownAdapter };

/** Gives an adapter a consumer, a relay and an application_name of its own. */
async function createSite({ t, database, execute, value }, makeAdapter, poolOptions) {
  const name = randomUUID();
  await execute(`SELECT idem_register('${name}', owner => 'app'),
    idem_set_schedule('${name}', first => '1 ms')`);
  const relay = await startRelay(t, SERVER);
  const pool = newPool(database, {
    host: '127.0.0.1', port: relay.port, application_name: name, idleTimeoutMillis: 0, max: 4,
    ...poolOptions,
  });
  const adapter = await makeAdapter(pool);
  const [logged, runners] = [[], []];
  const logger = { warn: (text) => logged.push(text), error: (text) => logged.push(text) };
  const record = (tx, { id }) => adapter.query(tx, 'INSERT INTO effect VALUES ($1)', [name + id]);
  const effects = (id) => value(`SELECT count(*)::int FROM effect WHERE body = '${name}${id}'`);
  return {
    name, relay, pool, adapter, logger, record, effects, runners,
    hasLogged: (pattern) => pattern.test(logged.join()),
    processed: (id) => until(async () => await effects(id) === 1),
    backends: (condition) => value(`SELECT ARRAY(
      SELECT pid FROM pg_stat_activity WHERE application_name = '${name}' AND ${condition})`),
    runner(options, handler = record) {
      runners.push(new Runner(adapter, name, handler, { logger, graceMs: 0, slots: 3, ...options }));
      return runners.at(-1);
    },
    /** Runs a statement on each of the pool's four connections. */
    async fillPool(text = 'SELECT 1') {
      const full = deferred();
      let count = 0;
      await Promise.all([1, 2, 3, 4].map(() => adapter.transaction(async (tx) => {
        await adapter.query(tx, text, []);
        if (++count === 4) full.resolve();
        await full.promise;
      })));
    },
  };
}

/** Runs the body for each adapter, and names those for which it fails. */
async function onEach(world, adapters, body, poolOptions) {
  const results = await Promise.allSettled(Object.values(adapters).map(async (makeAdapter) => {
    const site = await createSite(world, makeAdapter, poolOptions);
    try {
      await body(site);
    } finally {
      await Promise.all(site.runners.map((runner) => runner.stop()));
    }
  }));
  assert.deepEqual(Object.keys(adapters).flatMap(
    (name, i) => results[i].reason ? [`${name}: ${results[i].reason.stack}`] : []), []);
}

testPool('a pool of silent connections is replaced at once', (world) => onEach(world, {
  ...MANAGED, 'Prisma with its default maxWait': (pool) => fromPrisma(newPrisma(pool), { timeout: 120_000 }),
}, async ({ runner, relay, pool, fillPool, processed, hasLogged }) => {
  await until(() => fillPool().then(() => true, () => false));
  const used = new Set();
  for (const client of pool._clients) {
    const query = client.query.bind(client);
    client.query = (...values) => { used.add(client); return query(...values); };
  }
  relay.silence();
  await runner(SHORT).handle({ id: 'a' });
  await processed('a');
  assert.ok(used.size <= 1, 'the spares are not tried');
  assert.ok(hasLogged(/discarded a database connection/));
}));

testPool('a connection may fall silent before COMMIT or ROLLBACK', (world) => Promise.all(
  ['commits', 'throws'].map((id) => onEach(world, ALL, async ({ runner, relay, record, processed }) => {
    await runner(SHORT, async (tx, message) => {
      await record(tx, message);
      if (message.tryNumber > 1) return;
      relay.silence();
      if (id === 'throws') throw new Error();
    }).handle({ id });
    await processed(id);
  }))));

testPool('connecting has a time limit, and frees its place in the pool', (world) => onEach(
  world, MANAGED, async ({ runner, relay, processed, hasLogged }) => {
    relay.answerNew(false);
    const handled = [...'abcd'].map((id) => runner(SHORT).handle({ id }));
    await until(() => hasLogged(/did not answer within/));
    relay.answerNew(true);
    await Promise.all(handled);
    await processed('d');
  }));

testPool('deliveries go on while a take is not answered', (world) => onEach(
  world, { pg: fromPool }, async ({ runner, relay, pool, processed }) => {
    const consumer = runner({ timeLimitMs: 600_000 });
    await consumer.start();
    relay.silence();
    await until(() => pool.idleCount === 0);
    await Promise.all([consumer.handle({ id: 'a' }), processed('a')]);
  }));

testPool('read-only connections are replaced', (world) => onEach(world, {
  ...MANAGED, "a user's own": discardingAdapter,
}, async ({ runner, fillPool, processed }) => {
  const consumer = runner();
  await consumer.start();
  await fillPool('SET default_transaction_read_only = on');
  await Promise.all([consumer.handle({ id: 'a' }), processed('a')]);
}));

testPool('a handler that makes its transaction read-only has failed', (world) => onEach(
  world, ALL, async ({ runner, adapter, record, processed, hasLogged }) => {
    await runner({}, async (tx, message) => {
      if (message.tryNumber === 1) await adapter.query(tx, 'SET TRANSACTION READ ONLY', []);
      await record(tx, message);
    }).handle({ id: 'a' });
    assert.ok(hasLogged(/stored for a retry.*read-only/));
    await processed('a');
  }));

testPool('receive() gets past closed and read-only spares', (world) => onEach(
  world, MANAGED, async ({ runner, relay, fillPool, processed }) => {
    const consumer = runner();
    await consumer.start();
    await fillPool();
    relay.forget();
    await consumer.receive({ id: 'a' });
    await processed('a');
    await fillPool('SET default_transaction_read_only = on');
    await consumer.receive({ id: 'b' });
    await processed('b');
  }));

testPool('a try whose ROLLBACK timed out is not committed later', (world) => onEach(
  world, MANAGED, async ({ name, adapter, runner, logger, record, effects, processed, backends }) => {
    const lock = `hashtext('${name}')`;
    async function handler(tx, message) {
      await record(tx, message);
      if (message.tryNumber > 1) return;
      await adapter.query(tx, `SELECT pg_advisory_xact_lock(${lock})::text`, []);
    }
    const inbox = new Inbox(adapter, name, { schema: 'In box', logger, pauseMs: 0, attempts: 1 });
    await world.execute(`SELECT pg_advisory_lock(${lock})`);
    await inbox.process({ id: 'a' }, handler);
    await Promise.all([runner({}, handler).handle({ id: 'b' }), processed('b')]);
    await world.execute(`SELECT pg_advisory_unlock(${lock})`);
    await until(async () => (await backends("state <> 'idle'")).length === 0);
    assert.deepEqual([await effects('a'), await effects('b')], [0, 1]);
  }, { query_timeout: 1000 }));

testPool('a claim that waits for a lock leaves no server processes behind', (world) => onEach(
  world, { ...ALL, behindPgBouncer }, async ({ name, runner, backends, processed }) => {
    const holder = await newPool(world.database).connect();
    await holder.query(`BEGIN; SELECT "In box".idem_claim('a', '${name}')`);
    const handled = runner(SHORT).handle({ id: 'a' });
    try {
      await until(async () => (await backends("wait_event_type = 'Lock'")).length > 0);
      const now = await world.value('SELECT now()::text');
      await until(async () => (await backends(`xact_start < '${now}'`)).length === 0);
    } finally {
      holder.release(true);
    }
    await handled;
    await processed('a');
  }), NEEDS_BOUNCER);

testPool("receive() waits no longer than the user's lock_timeout", async (world) => {
  const { database, runner, execute } = world;
  const adapter = fromPool(newPool(database, { lock_timeout: 200 }));
  const consumer = runner(nothing, { timeLimitMs: 2 ** 31 - 1 }, adapter);
  await execute("BEGIN; SELECT idem_claim('a', $consumer)");
  await assert.rejects(consumer.receive({ id: 'a' }), { code: '55P03' });
});

testPool("a runner works in node-postgres's pipeline mode", (world) => onEach(
  world, { pg: fromPool }, async ({ runner, processed }) => {
    await Promise.all([runner().handle({ id: 'a' }), processed('a')]);
  }, { pipeline: true }));

testPool("a program's wrapper of query() still gets promises", (world) => onEach(
  world, { pg: fromPool }, async ({ runner, pool, processed }) => {
    pool.on('connect', (client) => {
      const query = client.query.bind(client);
      client.query = (...values) => query(...values).finally(nothing);
    });
    await Promise.all([runner().handle({ id: 'a' }), processed('a')]);
  }));

testDrivers('nothing is acknowledged while the synchronous standby is away', async (world) => {
  const { execute, value } = world;
  async function awaitStandby(names) {
    await execute(`ALTER SYSTEM SET synchronous_standby_names = '${names}'`);
    await execute('SELECT pg_reload_conf()');
  }
  const sites = [];
  for (const makeAdapter of [behindPgBouncer, discardingAdapter]) {
    sites.push(await createSite(world, makeAdapter));
  }
  const consumers = sites.map((site) => site.runner(SHORT));
  const waiting = (since) => value(`SELECT count(*)::int FROM pg_stat_activity
    WHERE wait_event = 'SyncRep' AND xact_start < '${since}'`);
  const acknowledged = [];
  const deliver = (message) => consumers.map(
    (consumer, i) => consumer.handle(message).then(() => acknowledged.push(i)));
  try {
    await Promise.all(consumers.map((consumer) => consumer.start()));
    await awaitStandby('away');
    // The checkpointer puts the setting into effect. It may be past that step for the first one.
    await execute('CHECKPOINT; CHECKPOINT');
    const calls = deliver({ id: 'a' });
    // Once its COMMIT has been given up, the message is visible, and copies write nothing.
    await until(async () => await value(`SELECT count(*)::int FROM idem_inbox WHERE message_id = 'a'
      AND consumer IN (${sites.map(({ name }) => `'${name}'`)})`) === sites.length);
    calls.push(...deliver({ id: 'a' }), ...deliver({ id: 'a', redelivered: true }));
    await Promise.all(consumers.map((consumer) => assert.rejects(consumer.receive({ id: 'a' }))));

    const now = await value('SELECT now()::text');
    await assert.rejects(consumers[0].receive({ id: 'b' }));
    await until(async () => await waiting(now) === 0);
    assert.deepEqual(acknowledged, []);
    assert.equal(await value(`SELECT count(*)::int FROM idem_letter JOIN idem_consumer USING (consumer_id)
      WHERE message_id = 'b' AND name = '${sites[0].name}'`), 0,
      'letters are not written meanwhile, which would use up their tries');
    await awaitStandby('');
    await Promise.all([...calls, ...sites.map((site) => site.processed('a'))]);
  } finally {
    await awaitStandby('');
    await Promise.all(consumers.map((consumer) => consumer.stop()));
  }
}, DRIVERS.slice(1, 2), NEEDS_BOUNCER);
