// What the runner does with each kind of message and of failure.
'use strict';

const assert = require('node:assert/strict');
const { createHash } = require('node:crypto');
const { InvalidMessage, UnstorableMessage, UsageError } = require('idem-inbox');
const { fromPool } = require('idem-inbox/pg');
const {
  ADAPTERS, never, newPool, nothing, testDrivers, testPool, throwing, until,
} = require('./drivers');

const SOON = "SELECT idem_set_schedule($consumer, first => '1 ms')";
const LATE = "SELECT idem_set_schedule($consumer, first => '10 min')";

/** Returns a handler that records the id, and then runs the body as SQL and ignores its error. */
const recorder = ({ adapter }) => async (tx, { id, body }) => {
  await adapter.query(tx, 'INSERT INTO effect VALUES ($1)', [id]);
  if (body) await adapter.query(tx, body, []).catch(nothing);
};

testDrivers('every message ends processed once, or listed', async (world) => {
  const { runner, execute, effects, listed } = world;
  await execute(`${LATE}; SELECT idem_begin('two-phase', $consumer, lease => '1 hour')`);
  const consumer = runner(recorder(world));
  await Promise.all([
    ...Array(3).fill({ id: 'copied' }),
    { id: 'swallows', body: 'SELECT 1 / 0' },
    { id: 'rolls back', body: 'ROLLBACK' },
    { id: 'dies', body: 'SELECT die()::text' },
    { id: 'fails at commit', body: "INSERT INTO at_commit VALUES ($$SELECT fail('23514')$$)" },
    { id: 'reused', body: 'SELECT 1' },
  ].map((message) => consumer.handle(message)));
  await consumer.handle({ id: 'reused', body: 'SELECT 2' });
  assert.deepEqual([await effects(), await listed()], [['copied', 'reused'], {
    swallows: 'retrying', 'rolls back': 'parked', dies: 'retrying', 'fails at commit': 'retrying',
    reused: 'mismatch',
  }]);

  for (const id of ['commits', 'two-phase', undefined, '', 'x'.repeat(2000)]) {
    await consumer.handle({ id, body: 'COMMIT', redelivered: id === '' });
  }
  assert.equal(await world.value(`SELECT count(*)::int FROM idem_attention
    WHERE consumer = $consumer AND message_id ~ '^substitute:' AND payload = '"COMMIT"'`), 4);
  assert.equal((await listed()).commits, 'parked');
});

testDrivers('a handler sees the same message on every try', async ({ runner, execute, listed }) => {
  const [seen, published] = [{}, []];
  await execute(SOON);
  const consumer = runner(async (_, { id, body, headers, tryNumber, send }) => {
    const event = headers.get?.('X-Event');
    const plain = JSON.parse(JSON.stringify(headers));
    (seen[id] ??= []).push([tryNumber, { body, headers: plain, event }]);
    await send('out', id);
    if (tryNumber === 1) throw new Error('not yet');
  }, { fingerprint: 'json', publish: ({ body }) => void published.push(String(body)) });
  await Promise.all([
    { id: 7, body: '{}', headers: new Headers({ 'X-Event': 'push' }) },
    { id: Buffer.from('bytes'), body: new Uint8Array([255]), headers: { at: new Date(0) } },
    { id: 'none', redelivered: true },
    { id: 'empty', body: '', redelivered: true },
  ].map((message) => consumer.handle(message)));
  await until(() => published.length === 4);

  const twice = (body, headers = {}, event = undefined) =>
    [1, 2].map((n) => [n, { body, headers, event }]);
  assert.deepEqual(seen, {
    7: twice('{}', {}, 'push'),
    bytes: twice(Buffer.from([255]), { at: '1970-01-01T00:00:00.000Z' }),
    none: twice(null),
    empty: twice(''),
  });
  assert.deepEqual([published.sort(), await listed()], [['7', 'bytes', 'empty', 'none'], {}]);
});

testDrivers('nothing that a handler does after its time limit commits', async (world) => {
  const { adapter, runner, execute, value, effects, listed, logged } = world;
  const insert = (tx) => adapter.query(tx, "INSERT INTO effect VALUES ('late')", []);
  const late = [];
  await execute(LATE);
  const consumer = runner(async (tx, { id, signal }) => {
    signal.onabort = () =>
      late.push(new Promise(setImmediate).then(() => insert(tx)).catch(nothing));
    await insert(tx);
    if (id === 'waits') await never();
    // Only the runner can end this query, and the second one is queued behind it.
    await adapter.query(tx, 'SET LOCAL statement_timeout = 0', []);
    late.push(adapter.query(tx, 'SELECT pg_sleep(600)::text', []).catch(nothing));
    await insert(tx);
  }, { timeLimitMs: 500 });
  await Promise.all(['waits', 'queries'].map((id) => consumer.handle({ id })));
  await Promise.all(late);
  assert.deepEqual([await effects(), await listed()],
    [[], { waits: 'retrying', queries: 'retrying' }]);
  assert.equal(
    await value("SELECT count(*)::int FROM pg_stat_activity WHERE wait_event = 'PgSleep'"), 0);
  assert.match(logged.join(), /stored for a retry \(TimeoutError: .* time limit of 500 ms/);
});

for (const [name, makeAdapter] of Object.entries(ADAPTERS)) {
  testPool(`${name}: the server's limits are set, and its guards are satisfied`, async (world) => {
    const { database, runner, effects } = world;
    const adapter = makeAdapter(newPool(database, {
      statement_timeout: 50_000, idle_in_transaction_session_timeout: 70_000,
      options: '-c idem_inbox.require_finish=on',
    }));
    await runner((tx) => adapter.query(tx, `INSERT INTO effect
      VALUES (current_setting('statement_timeout')),
        (current_setting('idle_in_transaction_session_timeout'))`, []), {}, adapter)
      .handle({ id: 'a' });
    assert.deepEqual(await effects(), ['50s', '66s']);
  });

  testPool(`${name}: the round trips of a healthy message`, async ({ database, runner }) => {
    const pool = newPool(database);
    let trips = 0;
    // Each transaction is counted when it ends, so that the polls can be left out.
    pool.on('connect', ({ connection }) => {
      let [answers, isPolling] = [0, false];
      const parse = connection.parse.bind(connection);
      connection.parse = (query) => {
        isPolling ||= /idem_(retry_take|unsent_lease)/.test(query.text);
        parse(query);
      };
      connection.on('readyForQuery', ({ status }) => {
        answers++;
        if (status !== 'I') return;
        if (!isPolling) trips += answers;
        [answers, isPolling] = [0, false];
      });
    });
    const adapter = makeAdapter(pool);
    const handler = (tx) => adapter.query(tx, 'SELECT 1', []);
    const consumer = runner(handler, { publish: nothing }, adapter);
    await consumer.start();
    trips = 0;
    await consumer.handle({ id: 'a' });
    // Kysely and Prisma send their own COMMIT, which the final check cannot join.
    assert.equal(trips, { pg: 3, Drizzle: 3, Kysely: 5, Prisma: 5 }[name]);
  });
}

testPool('a ROLLBACK is noticed if it is chained, or not awaited', async (world) => {
  const { runner, listed, effects } = world;
  const chaining = runner((tx) => tx.query("ROLLBACK AND CHAIN; INSERT INTO effect VALUES ('a')"));
  await chaining.handle({ id: 'a' });
  await chaining.stop();
  await runner((tx) => { tx.query('ROLLBACK'); }).handle({ id: 'b' });
  assert.deepEqual([await listed(), await effects()], [{ a: 'parked', b: 'parked' }, []]);
});

testPool('the claim is prepared, and survives losing that', async (world) => {
  const { database, runner, effects } = world;
  const consumer = runner(async (tx, { id }) => {
    await tx.query('INSERT INTO effect SELECT count(*) FROM pg_prepared_statements');
    if (id >= 3) await tx.query('DEALLOCATE ALL');
  }, {}, fromPool(newPool(database, { max: 2 })));
  for (let id = 0; id < 7; id++) await consumer.handle({ id });
  assert.deepEqual([(await effects()).length, (await effects()).at(-1)], [7, '1']);
});

testPool('a body too large for jsonb is compared as bytes', async ({ runner, execute }) => {
  const body = Buffer.alloc(2 ** 28, '1');
  await runner(nothing, { fingerprint: 'json' }).handle({ id: 'huge', body });
  const { rows } = await execute("SELECT fingerprint FROM idem_status('huge', $consumer)");
  assert.deepEqual(rows, [[createHash('sha256').update(body).digest().subarray(0, 16)]]);
});

testPool('a message that nothing can store is refused, unless all would be', async (world) => {
  const { adapter, runner, logged } = world;
  let refused = /idem_(fail|dead)\(/;
  const refusing = {
    ...adapter,
    query: (tx, text, values) => refused.test(text)
      ? tx.query("SELECT fail('54000')") : tx.query(text, values),
  };
  const consumer = runner(throwing(new Error()), {}, refusing);
  await assert.rejects(consumer.handle({ id: 'a' }), UnstorableMessage);

  refused = /idem_(fail|dead|receive)\(/;
  const handled = consumer.handle({ id: 'a' });
  await until(() => /waiting for the database/.test(logged.at(-1)));
  refused = /^$/;
  await handled;
});

testPool("a source's publisher serves unless there is one, and its errors are logged", async (world) => {
  const { runner, logged } = world;
  const published = [];
  for (const [id, options] of [{}, { publish: () => void published.push('own') }].entries()) {
    const consumer = runner((_, { send }) => send('out', 'x'), options);
    await consumer.start();
    consumer.setDefaultPublisher(() => void published.push('default'));
    await consumer.handle({ id });
    await consumer.stop();
  }
  assert.deepEqual(published, ['default', 'own']);
  runner(nothing).reportSourceError(new Error('refused'));
  assert.match(logged[0], /^warn .*waiting for the broker \(Error: refused/);
});

testPool('a copy of the message keeps its signal', async ({ runner }) => {
  let copy;
  await runner((_, message) => { copy = { ...message }; }).handle({ id: 'a' });
  assert.deepEqual(Reflect.ownKeys(copy).sort(),
    ['body', 'headers', 'id', 'key', 'properties', 'send', 'signal', 'tryNumber']);
  assert.equal(copy.signal.aborted, false);
});

testPool('with the findId of the manual, the letter case of a UUID does not matter', async ({ runner }) => {
  const [uuid, seen] = ['5D0F2B8F-6C11-4CC2-9D5E-0192F0C17B1E', []];
  const consumer = runner((_, { id }) => seen.push(id), { findId: ({ id }) => id?.toLowerCase() });
  for (const id of [uuid, uuid.toLowerCase()]) await consumer.handle({ id });
  assert.deepEqual(seen, [uuid.toLowerCase()]);
});

testPool('observe sees each try, and cannot lose a message', async (world) => {
  const { runner, execute, logged } = world;
  const seen = [];
  await execute(SOON);
  const consumer = runner((_, { tryNumber }) => assert.equal(tryNumber, 2), {
    async observe(call, run) {
      await run();
      seen.push(`${call.operation} ${call.messages[0].id} ${call.results[0].verdict}`);
    },
  });
  await consumer.handle({ id: 'a' });
  await until(() => seen.length === 2);
  assert.deepEqual(seen, ['process a dead', 'retry a ack']);
  await consumer.stop();

  await runner(() => seen.push('ran'), { observe: throwing(new Error('broken')) })
    .handle({ id: 'b' });
  assert.equal(seen[2], 'ran');
  assert.match(logged.at(-1), /^error .*observe failed \(Error: broken/);
});

testPool('a result tells a parked message from a retry', async ({ inbox, runner, listed }) => {
  const states = {};
  const observe = async (call, run) => { await run(); states[call.messages[0].id] = call.results[0].state; };
  const handler = (_, { id }) => { throw id.endsWith('invalid') ? new InvalidMessage() : new Error(); };
  const consumer = runner(handler, { observe, polling: false });
  for (const id of ['failed', 'invalid']) {
    await consumer.handle({ id, body: '' });
    await inbox({ observe }).process({ id: `loop ${id}`, body: '' }, handler);
  }
  assert.deepEqual(states,
    { failed: 'retrying', invalid: 'parked', 'loop failed': 'retrying', 'loop invalid': 'parked' });
  assert.deepEqual(await listed(), states);
  assert.equal((await inbox({ storeDead: false }).process({ id: 'not stored' }, handler)).state, undefined);
});

testPool('only so many causes are logged', ({ runner, logged }) => {
  const { logger } = runner(nothing);
  for (let n = 1; n < 400; n++) logger.warn('x'.repeat(n));
  assert.equal(logged.length, 101);
});

testPool('an asynchronous findKey parks the message, and says why', async ({ runner, listed, logged }) => {
  await runner(nothing, { findKey: () => Promise.reject(new Error()) }).handle({ id: 'a' });
  assert.deepEqual(await listed(), { a: 'parked' });
  assert.match(logged[0], /must not be asynchronous.*findKey/);
});

testPool('bad options are refused', async ({ database, runner }) => {
  for (const options of [{ slots: 0 }, { slots: 1.5 }, { slots: 10 }, { timeLimitMs: 0 },
    { timeLimitMs: Infinity }, { graceMs: -1 }, { logger: {} }, { fingerprint: 'md5' },
    { findId: 'id' }, { effects: { email: {} } }, { effects: { email: { perform: nothing, leaseMs: 0 } } },
    { publishConcurrency: 0 }, { effects: { email: { perform: nothing, concurrency: 1.5 } } },
    { effects: { email: { perform: nothing, perSecond: 0 } } }]) {
    assert.throws(() => runner(nothing, options), UsageError);
  }
  assert.throws(() => runner('reserve'), UsageError);
  const onPool = (max) => runner(nothing, {}, fromPool(newPool(database, { max })));
  assert.throws(() => onPool(1), /at least 2 connections/);
  assert.deepEqual([onPool(4).slots, onPool(50).slots], [3, 10]);
  for (const message of [{ id: 'a', body: {} }, { stream: 's', position: 0, after: null }]) {
    await assert.rejects(runner(nothing).handle(message), UsageError);
  }
});
