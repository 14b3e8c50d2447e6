// Dead letters, side effects and sending beyond the shared scenarios.
'use strict';

const assert = require('node:assert/strict');
const { once } = require('node:events');
const { setTimeout: sleep } = require('node:timers/promises');
const { sql } = require('drizzle-orm');
const { drizzle } = require('drizzle-orm/node-postgres');
const { Inbox, InvalidMessage, RetryLater, UsageError, install } = require('idem-inbox');
const { fromPool } = require('idem-inbox/pg');
const { Pool } = require('pg');
const { DRIVERS, testDrivers } = require('./drivers');

const ALL_BYTES = Buffer.from([...Array(256).keys(), ...Buffer.from('\\000')]);
const EXPIRE = "SELECT idem_extend('a', $consumer, '0')";
const nothing = () => {};
const throwing = (error) => () => { throw error; };
const verdicts = (results) => results.map(({ verdict }) => verdict);
const testPool = (title, body) => testDrivers(title, body, DRIVERS.slice(0, 1));

testDrivers('a dead letter keeps every byte', async ({ inbox, execute }) => {
  const error = new Error('\0\udcff');
  assert.deepEqual(await inbox().process({ id: 'a', body: new Uint8Array(ALL_BYTES) }, throwing(error)),
    { verdict: 'dead', error });
  const { rows } = await execute(`SELECT message_id::text, error, decode(payload #>> '{}', 'escape')
                                  FROM idem_attention WHERE consumer = $consumer`);
  assert.deepEqual(rows, [['a', 'Error: \\u0000\\udcff', ALL_BYTES]]);
});

testDrivers('unusable ids get substitutes', async ({ inbox, dead }) => {
  const ids = ['x'.repeat(2000), '\ud800', 'lossy\ufffd', 2 ** 53, 1.5, undefined, undefined];
  const results = await inbox().processBatch(
    [...ids, 2n ** 53n, '\u{1f4da}'].map((id) => ({ id, body: 'body' })), nothing);
  assert.deepEqual(verdicts(results), [...ids.map(() => 'dead'), 'ack', 'ack']);
  assert.deepEqual(await dead(), ids.map(() => 'body'));
});

testDrivers('JSON fingerprints', async ({ inbox, dead }) => {
  const outcomes = [];
  for (const body of ['{"a": 1, "b": 2}', '{"b":2,"a":1}', '{"a": 2}', '{', '"\\u0000"', ALL_BYTES]) {
    outcomes.push((await inbox({ fingerprint: 'json' }).process({ id: 'a', body }, nothing)).outcome);
  }
  assert.deepEqual(outcomes, ['claimed', 'duplicate', 'mismatch', undefined, undefined, undefined]);
  assert.equal((await dead()).length, 4); // none has replaced the mismatch
});

testDrivers('without fingerprints or bodies', async ({ inbox }) => {
  for (const [id, options, body] of [['a', { fingerprint: 'none' }, 'y'], ['b', {}, null]]) {
    const results = await inbox(options).processBatch([{ id, body: 'x' }, { id, body }], nothing);
    assert.deepEqual(results.map(({ outcome }) => outcome), ['claimed', 'duplicate']);
  }
});

testDrivers('a dead letter left to the broker can be replayed', async ({ inbox, dead }) => {
  const result = await inbox({ storeDead: false }).process({ id: 'a' }, throwing('not an Error'));
  assert.deepEqual([result.verdict, await dead()], ['dead', []]);
  assert.equal((await inbox().process({ id: 'a' }, nothing)).outcome, 'claimed');
});

testDrivers('RetryLater holds back only what depends on it', async ({ inbox }) => {
  const at = (stream, position, after, body) => ({ stream, position, after, body });
  const results = await inbox().processBatch(
    [{ id: 'a' }, { id: 'b', body: 'later' }, { id: 'c' },
      at('s', 0, null), at('s', '1', 0, 'later'), at('s', 2n, 1), at('t', 2n ** 62n, null)],
    (_, { body }) => { if (body) throw new RetryLater(); });
  assert.deepEqual(verdicts(results), ['ack', 'retry', 'ack', 'ack', 'retry', 'retry', 'ack']);
  assert.deepEqual(await Promise.all([...'stu'].map((stream) => inbox().position(stream))),
    [0n, 2n ** 62n, null]);
});

testDrivers('the lease is renewed', async ({ inbox, value }) => {
  async function effect() {
    const ends = new Set();
    for (let i = 0; ends.size < 3; i++) {
      assert.ok(i < 6000);
      ends.add(await value("SELECT lease_until::text FROM idem_status('a', $consumer)"));
      await sleep(10);
    }
  }
  assert.equal((await inbox().act({ id: 'a' }, effect, { leaseMs: 60 })).outcome, 'claimed');
});

testDrivers('a side effect that did not happen', async ({ inbox, dead }) => {
  const act = (effect) => inbox().act({ id: 'a', body: 'x' }, effect);
  assert.equal((await act(throwing(new RetryLater()))).verdict, 'retry');
  assert.equal((await act(throwing(new InvalidMessage()))).verdict, 'dead');
  assert.equal((await act(nothing)).outcome, 'duplicate');
  assert.deepEqual(await dead(), ['x']);
});

testDrivers('a side effect is dead only if known to have failed', async ({ inbox, execute, dead }) => {
  const results = [];
  for (const wasDone of [() => false, () => false, nothing, throwing(new RetryLater()), () => false]) {
    if (results.length > 0) await execute(EXPIRE);
    results.push(await inbox().act({ id: 'a', body: 'x' }, throwing(new Error()), { wasDone }));
  }
  assert.deepEqual(verdicts(results), ['retry', 'retry', 'retry', 'retry', 'dead']);
  assert.deepEqual(await dead(), ['x']);
});

testDrivers('onDone commits with the completion', async ({ adapter, inbox, execute }) => {
  const published = [];
  const sender = inbox({ publish: ({ destination, body, headers }) => published.push([destination, body, headers]) });
  const onDone = (tx) => adapter.query(tx, 'ROLLBACK', []);
  assert.equal((await sender.act({ id: 'a' }, nothing, { onDone })).verdict, 'retry');
  await execute(EXPIRE);
  const result = await sender.act({ id: 'a' }, throwing(new Error()), {
    wasDone: () => true,
    onDone: (tx, message) => sender.send(tx, message, 'out', ALL_BYTES, { trace_id: 'é' }),
  });
  assert.equal(result.outcome, 'claimed');
  assert.deepEqual(published, [['out', ALL_BYTES, { trace_id: 'é' }]]);
});

testDrivers('the sweeper passes a failing message and keeps the order', async ({ inbox }) => {
  const published = [];
  let refused = 'a1';
  const sweeper = inbox({
    publish({ body }) {
      if (String(body) === refused) throw new Error('refused');
      published.push(String(body));
    },
  });
  await inbox().processBatch([{ id: 'a' }, { id: 'b' }], async (tx, message) => {
    for (const number of [1, 2]) await sweeper.send(tx, message, 'out', message.id + number);
  });
  assert.equal(await sweeper.sweep(3_600_000), 0);
  await assert.rejects(sweeper.sweep(0), /refused/);
  refused = null;
  assert.equal(await sweeper.sweep(0), 2);
  assert.deepEqual(published, ['b1', 'b2', 'a1', 'a2']);
});

testDrivers('no body is sent as an empty one', async ({ inbox }) => {
  const published = [];
  const sender = inbox({ publish: ({ body }) => published.push(body) });
  const result = await sender.process({ id: 'a' }, (tx, message) => sender.send(tx, message, 'out', null));
  assert.deepEqual([result.verdict, published], ['ack', [Buffer.alloc(0)]]);
});

testDrivers('a transaction that has ended refuses queries', async ({ adapter, inbox, effects }) => {
  const kept = [];
  const keep = (tx) => { kept.push(tx); };
  await inbox({ attempts: 1 }).process({ id: 'a' }, (tx) => { keep(tx); throw new Error(); });
  await inbox().process({ id: 'b' }, keep);
  await inbox().act({ id: 'c' }, nothing, { onDone: keep });
  assert.equal(kept.length, 3);
  const result = await inbox().process({ id: 'd' }, async () => { // on the same connection
    for (const tx of kept) {
      await assert.rejects(async () => adapter.query(tx, "INSERT INTO effect VALUES ('late')", []), UsageError);
    }
  });
  assert.deepEqual([result.verdict, await effects()], ['ack', []]);
});

testDrivers('query builders work in a handler', async ({ inbox, effects }) => {
  const result = await inbox().process({ id: 'a' }, (tx) => {
    if (tx.insertInto) return tx.insertInto('effect').expression(tx.selectNoFrom(tx.fn.countAll().as('n'))).execute();
    const insert = (db) => db.execute(sql`INSERT INTO effect VALUES (1)`);
    return tx.transaction ? tx.transaction(insert) : insert(drizzle(tx));
  });
  assert.deepEqual([result, await effects()], [{ verdict: 'ack', outcome: 'claimed' }, ['1']]);
});

testPool('only a boolean says whether an effect was done', async ({ inbox, execute }) => {
  await execute("SELECT idem_begin('a', $consumer)");
  for (const answer of [[], 'no', 1, 0]) {
    await execute(EXPIRE);
    await assert.rejects(inbox().act({ id: 'a' }, nothing, { wasDone: async () => answer }), UsageError);
  }
});

testPool('a callback that is no function is not held against the message', async ({ inbox }) => {
  await assert.rejects(inbox().process({ id: 'a' }), UsageError);
  await assert.rejects(inbox().processBatch([{ id: 'a' }], 'reserve'), UsageError);
  await assert.rejects(inbox().act({ id: 'a' }), UsageError);
  await assert.rejects(inbox().act({ id: 'a' }, nothing, { wasDone: false }), UsageError);
  await assert.rejects(inbox().act({ id: 'a' }, nothing, { onDone: 'record' }), UsageError);
  assert.throws(() => inbox({ publish: {} }), UsageError);
  assert.equal((await inbox().process({ id: 'a' }, nothing)).outcome, 'claimed');
});

testPool('a connection lost between queries is no failure of the message', async ({ inbox, execute }) => {
  const result = await inbox({ attempts: 1 }).process({ id: 'a' }, async (client) => {
    await Promise.all([once(client, 'error'), execute('SELECT pg_terminate_backend($1)', [client.processID])]);
    await client.query('SELECT');
  });
  assert.equal(result.verdict, 'retry');
});

testPool('nor is a server that is down, or a missing inbox', async ({ inbox }) => {
  const down = new Inbox(fromPool(new Pool({ host: __dirname })), 'c', { attempts: 1, storeDead: false });
  for (const each of [down, inbox({ schema: 'missing', attempts: 1, storeDead: false })]) {
    assert.equal((await each.process({ id: 'a' }, nothing)).verdict, 'retry');
  }
});

testPool('a failing query that was not awaited is not acknowledged', async ({ inbox }) => {
  await assert.rejects(inbox().process({ id: 'a' }, (client) => {
    client.query('SELECT').then(() => client.query('SELECT 1 / 0')).catch(nothing);
  }), UsageError);
});

testPool('concurrent copies take effect once', async ({ inbox, effects }) => {
  const results = await Promise.all(Array.from({ length: 40 }, (_, n) => inbox().process(
    { id: n >> 2 }, (client, { id }) => client.query('INSERT INTO effect VALUES ($1)', [id]))));
  assert.deepEqual([...new Set(verdicts(results))], ['ack']);
  assert.deepEqual(await effects(), [...'0123456789']);
});

testPool('mistakes are thrown', async ({ adapter, inbox }) => {
  for (const options of [{ attempts: 0 }, { maxWaitMs: -1 }, { fingerprint: 'md5' }]) {
    assert.throws(() => inbox(options), UsageError);
  }
  assert.throws(() => new Inbox(adapter, ''), UsageError);
  assert.throws(() => new Inbox(new Pool(), 'c'), UsageError);
  await assert.rejects(inbox().process({ id: 'a', body: { parsed: true } }, nothing), UsageError);
});

testPool('installing leaves the extension alone', async ({ other, value }) => {
  await install(other, 'In box');
  assert.equal(await value("SELECT to_regclass('idem_setting')"), null);
});
