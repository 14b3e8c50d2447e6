// Hooks and handlers that abort a transaction without throwing, and the other borrowers of its connection.
'use strict';

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { drizzle } = require('drizzle-orm/node-postgres');
const { Inbox, InvalidMessage, UsageError } = require('idem-inbox');
const { fromDrizzle } = require('idem-inbox/drizzle');
const { fromKysely } = require('idem-inbox/kysely');
const { fromPool } = require('idem-inbox/pg');
const { createTestDatabase, fromPGlite } = require('idem-inbox/pglite');
const { fromPrisma } = require('idem-inbox/prisma');
const knex = require('knex');
const { Kysely, PostgresDialect } = require('kysely');
const { ADAPTERS, newPool, nothing, testPool, verdicts } = require('./drivers');
const { newPrisma } = require('./prisma');

const WRITE = "INSERT INTO effect VALUES ('a')";

const kyselyWith = (pool, options) =>
  fromKysely(new Kysely({ dialect: new PostgresDialect({ pool }), ...options }), pool);

const thenCalling = (hook) => async (result) => {
  await hook();
  return result;
};

/** Each makes an adapter whose library calls the hook. */
const HOOKS = {
  ...Object.fromEntries(Object.entries(ADAPTERS).map(([library, adapterOf]) => [
    `a wrapper of the client's query() under ${library}`,
    (pool, hook) => adapterOf(pool.on('connect', (client) => {
      const query = client.query.bind(client);
      client.query = (...values) => hook().then(() => query(...values));
    })),
  ])),
  "Drizzle's logger": (pool, hook) => fromDrizzle(drizzle(pool, { logger: { logQuery: hook } })),
  "Kysely's log": (pool, hook) => kyselyWith(pool, { log: hook }),
  'a plugin of Kysely': (pool, hook) => kyselyWith(pool, {
    plugins: [{ transformQuery: ({ node }) => node, transformResult: ({ result }) => thenCalling(hook)(result) }],
  }),
  'a query extension of Prisma': (pool, hook) => fromPrisma(newPrisma(pool).$extends({
    query: { $allOperations: ({ args, query }) => query(args).then(thenCalling(hook)) },
  }), { maxWait: 60_000, timeout: 120_000 }),
};

/** With the library's own interface, because the package's queries bypass some hooks. */
function read(tx) {
  if (tx.selectFrom) return tx.selectFrom('effect').selectAll().execute();
  if (tx.effect) return tx.effect.count();
  return tx.execute ? tx.execute('TABLE effect') : tx.query('TABLE effect');
}

for (const [name, adapterWith] of Object.entries(HOOKS)) {
  testPool(`a message is kept if ${name} aborts its transaction`, async (world) => {
    let borrowed, client, abort, callsLeft;
    const pool = newPool(world.database)
      .on('acquire', (acquired) => { borrowed = acquired; })
      .on('release', () => { client = undefined; });
    const adapter = adapterWith(pool, async () => {
      if (client?.getTransactionStatus() === 'T' && --callsLeft === 0) await client.query(abort).catch(nothing);
    });
    async function handler(tx) {
      await adapter.query(tx, WRITE, []);
      client = borrowed;
      await read(tx);
    }
    const runner = world.runner(handler, { polling: false }, adapter);
    const inbox = world.inbox({ attempts: 1 }, adapter);

    /** Aborts in the hook's first call, then in its second, and so on until there are no more. */
    async function abortEachCall(caller, deliver) {
      for (let call = 1; ; call++) {
        const id = `${caller}, ${abort} in call ${call}`;
        callsLeft = call;
        const isRefused = await deliver({ id, body: '' }).then(() => false, (error) => error instanceof UsageError);
        if (callsLeft > 0) return assert.ok(call > 1, 'the hook has run');
        assert.ok(isRefused || id in await world.listed(), id);
      }
    }

    for (abort of ['SELECT 1 / 0', 'ROLLBACK']) {
      await abortEachCall('runner', (message) => runner.handle(message));
      await abortEachCall('inbox', (message) => inbox.process(message, handler));
    }
    assert.deepEqual(await world.effects(), [...'aaaa'], 'the last message of each series commits');
  });
}

test('PGlite has no hooks, and reports a transaction that has failed after the work', async (t) => {
  const db = await createTestDatabase();
  t.after(() => db.close());
  const failing = fromPGlite({
    transaction: (work) => db.transaction(
      (tx) => work(tx).then(thenCalling(() => tx.query('SELECT 1 / 0').catch(nothing)))),
  });
  const inbox = new Inbox(failing, 'c', { attempts: 1, logger: { warn: nothing, error: nothing } });
  assert.equal((await inbox.process({ id: 'a' }, nothing)).verdict, 'retry');
});

function fromKnex({ t, database }, options) {
  const db = knex({ client: 'pg', connection: { database, user: 'app', options } });
  t.after(() => db.destroy());
  return {
    transaction: (work) => db.transaction(work),
    query(trx, text, values) {
      const bound = [...text.matchAll(/\$(\d+)/g)].map(([, number]) => values[number - 1] ?? null);
      return trx.raw(text.replaceAll('?', '\\?').replace(/\$\d+/g, '?'), bound);
    },
  };
}

testPool('a message is not acknowledged if a hook of Knex voids the commit that stores it', async (world) => {
  const adapter = fromKnex(world);
  const voiding = {
    ...adapter,
    transaction: (work) => adapter.transaction(
      (trx) => work(trx).then(thenCalling(() => trx.raw('SELECT 1 / 0').catch(nothing)))),
  };
  const runner = world.runner(nothing, { polling: false }, voiding);
  await assert.rejects(runner.receive({ id: 'a', body: '' }), /not confirmed/);
  assert.equal((await world.inbox({}, voiding).process({ id: 'b', body: '' }, nothing)).verdict, 'retry');
  assert.deepEqual(await world.listed(), {});
});

const ENDINGS = {
  'rolls back and rethrows': (trx) => trx.rollback().then(() => { throw new Error('no such customer'); }),
  'rolls back and returns': (trx) => trx.rollback(),
  'commits after an error': (trx) => trx.raw('SELECT 1 / 0').catch(() => trx.commit()),
};

for (const [name, end] of Object.entries(ENDINGS)) {
  testPool(`a message is kept if a handler on Knex ${name}`, async (world) => {
    const adapter = fromKnex(world);
    const inbox = world.inbox({ attempts: 1 }, adapter);
    async function handler(trx, { id }) {
      await trx('effect').insert({ body: id });
      if (id !== 'neighbor') await end(trx);
    }
    const message = (id) => ({ id, body: '' });
    const results = [
      await inbox.process(message('single'), handler),
      ...await inbox.processBatch(['neighbor', 'culprit'].map(message), handler),
      await inbox.act(message('act'), nothing, { onDone: handler, leaseMs: 3_600_000 }),
    ];
    assert.deepEqual(verdicts(results), ['dead', 'ack', 'dead', 'retry']);
    await world.runner(handler, { polling: false }, adapter).handle(message('runner'));
    assert.deepEqual(await world.listed(), { single: 'retrying', culprit: 'retrying', runner: 'retrying' });
    assert.deepEqual(await world.effects(), ['neighbor']);
  });
}

testPool('without require_finish, a handler on Knex that commits has processed its message', async (world) => {
  const inbox = world.inbox({}, fromKnex(world, '-c idem_inbox.require_finish=off'));
  const handler = (trx) => trx.raw(WRITE).then(() => trx.commit());
  for (const message of [{ id: 'a' }, { stream: 's', position: 0, after: null }]) {
    assert.equal((await inbox.process(message, handler)).outcome, 'claimed');
  }
  await world.execute("SELECT idem_receive('b'::text, $consumer, 'x')");
  assert.deepEqual([await inbox.retryDue(handler), await world.effects()], [0, [...'aaa']]);
});

testPool('a client that its handler releases stays out of the pool until its transaction ends', async (world) => {
  const pool = newPool(world.database, { max: 1 });
  let request;
  const { verdict } = await world.inbox({}, fromPool(pool)).process({ id: 'a', body: '' }, async (client) => {
    await client.query(WRITE);
    request = pool.query("BEGIN; INSERT INTO effect VALUES ('request'); COMMIT");
    client.release();
    throw new InvalidMessage('no such customer');
  });
  await request;
  assert.deepEqual([verdict, await world.effects()], ['dead', ['request']]);
});

/** What the last borrower may have left on a client, without awaiting it. */
const LEFTOVERS = {
  'a ROLLBACK': (client) => client.query('ROLLBACK'),
  'a COMMIT': (client) => client.query('COMMIT'),
  'a whole transaction': (client) => ['BEGIN', 'SELECT 1', 'ROLLBACK'].map((text) => client.query(text)),
  'a query whose failure it rolls back':
    (client) => client.query('BEGIN; SELECT 1 / 0').catch(() => client.query('ROLLBACK')),
  'an open transaction': (client) => client.query(`BEGIN; ${WRITE}`),
  'a failed transaction': (client) => client.query('BEGIN; SELECT 1 / 0').catch(nothing),
};

for (const [library, adapterOf] of Object.entries(ADAPTERS)) {
  testPool(`${library}: the last borrower's commands do not decide a message's outcome`, async (world) => {
    let leave;
    const pool = newPool(world.database, { max: 2 }).on('acquire', (client) => leave(client));
    const adapter = adapterOf(pool);
    const handler = (tx) => adapter.query(tx, WRITE, []);
    const runner = world.runner(handler, { polling: false, slots: 1 }, adapter);
    const inbox = world.inbox({ attempts: 1 }, adapter);
    for (const id of Object.keys(LEFTOVERS)) {
      leave = LEFTOVERS[id];
      await runner.handle({ id: `runner ${id}`, body: '' });
      assert.equal((await inbox.process({ id, body: '' }, handler)).outcome, 'claimed', id);
    }
    assert.deepEqual([(await world.effects()).length, await world.listed()], [12, {}]);
  });

  testPool(`${library}: a runner starts although a listener rolls back each released client`, async (world) => {
    const pool = newPool(world.database).on('release', (_, client) => client.query('ROLLBACK').catch(nothing));
    const adapter = adapterOf(pool);
    const runner = world.runner((tx) => adapter.query(tx, WRITE, []), {}, adapter);
    await runner.start();
    for (const id of 'abc') await runner.handle({ id, body: '' });
    assert.deepEqual([await world.effects(), await world.listed()], [[...'aaa'], {}]);
  });

  testPool(`${library}: a message is parked if a wrapper hides the failure of its COMMIT`, async (world) => {
    const adapter = adapterOf(newPool(world.database));
    const hiding = {
      ...adapter,
      async transaction(work) {
        let working;
        await adapter.transaction((tx) => working = work(tx)).catch(nothing);
        return working;
      },
    };
    const handler = (tx) => adapter.query(tx, "INSERT INTO at_commit VALUES ($$SELECT fail('23514')$$)", []);
    await world.runner(handler, { polling: false }, hiding).handle({ id: 'runner', body: '' });
    await world.inbox({}, hiding).process({ id: 'inbox', body: '' }, handler);
    assert.deepEqual(await world.listed(), { runner: 'parked', inbox: 'parked' });
  });

  testPool(`${library}: only tryOnce() accepts an adapter that hides its rollback`, async (world) => {
    const adapter = adapterOf(newPool(world.database));
    const handler = (tx) => adapter.query(tx, WRITE, []);
    const message = { id: 'a', body: '' };
    const silent = {
      ...adapter,
      transaction: (work) => adapter.transaction(
        (tx) => work(tx).then(thenCalling(() => adapter.query(tx, 'ROLLBACK', [])))),
    };
    await assert.rejects(world.runner(handler, {}, silent).tryOnce(message), /rolled back/);

    const dryRun = new Error('dry run');
    const hiding = {
      ...adapter,
      async transaction(work) {
        let result;
        await adapter.transaction(async (tx) => {
          result = await work(tx);
          throw dryRun;
        }).catch((error) => { if (error !== dryRun) throw error; });
        return result;
      },
    };
    assert.equal((await world.runner(handler, {}, hiding).tryOnce(message)).outcome, 'claimed');
    const { verdict, error } = await world.inbox({}, hiding).process(message, handler);
    assert.deepEqual([verdict, /not confirmed/.test(error.message)], ['retry', true]);
    assert.deepEqual([await world.effects(), await world.listed()], [[], {}]);
  });
}

/** Returns a pool of one connection, on which a test has turned every transaction into a savepoint. */
async function inTestTransaction(database) {
  const pool = newPool(database, { max: 2, idleTimeoutMillis: 0 });
  const client = await pool.connect();
  const query = client.query.bind(client);
  await query('BEGIN');
  const rewritten = (text) => text.replace(/^BEGIN$/, 'SAVEPOINT test').replace(/^ROLLBACK$/, 'ROLLBACK TO test');
  client.query = (text, ...rest) => {
    if (typeof text !== 'string') return query(text, ...rest);
    if (!text.endsWith('COMMIT')) return query(rewritten(text), ...rest);
    return query(text.replace(/COMMIT$/, 'RELEASE test')).then(() => ({ command: 'COMMIT' }));
  };
  client.release();
  return pool;
}

testPool("a test's transaction survives tryOnce() on a node-postgres that does not tell its status", async (world) => {
  const pool = await inTestTransaction(world.database);
  const client = await pool.connect();
  client.getTransactionStatus = undefined;
  await client.query("INSERT INTO effect VALUES ('fixture')");
  client.release();
  await world.runner((tx) => tx.query(WRITE), { slots: 1 }, fromPool(pool)).tryOnce({ id: 'a' });
  assert.deepEqual([(await pool.query('SELECT effects()')).rows, await world.effects()], [[{ effects: ['a', 'fixture'] }], []]);
});

testPool("only tryOnce() runs inside a test's transaction", async (world) => {
  const adapter = fromPool(await inTestTransaction(world.database));
  const runner = world.runner(async (tx, { send }) => {
    await tx.query(WRITE);
    await send('out', 'kept');
    await tx.query('SAVEPOINT own');
    await send('out', 'undone');
    await tx.query('ROLLBACK TO own');
  }, { slots: 1 }, adapter);
  const { outcome, sent } = await runner.tryOnce({ id: 'a' });
  assert.deepEqual([outcome, sent.map(({ body }) => String(body))], ['claimed', ['kept']]);
  assert.equal((await runner.tryOnce({ id: 'a' })).outcome, 'duplicate');
  assert.equal((await world.inbox({}, adapter).process({ id: 'b' }, assert.fail)).verdict, 'retry');
  assert.deepEqual(await world.effects(), []);
});
