// Dead letters, side effects and sending beyond the shared scenarios.
'use strict';

const assert = require('node:assert/strict');
const { once } = require('node:events');
const { setTimeout: sleep } = require('node:timers/promises');
const { Inbox, InvalidMessage, RetryLater, UsageError, install } = require('idem-inbox');
const { fromPool } = require('idem-inbox/pg');
const { Pool } = require('pg');
const { nothing, testDrivers, testPool, throwing, verdicts } = require('./drivers');

const ALL_BYTES = Buffer.from([...Array(256).keys(), ...Buffer.from('\\000')]);
const EXPIRE = "SELECT idem_extend('a', $consumer, '0', attempt) FROM idem_status('a', $consumer)";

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

testDrivers('a batch and a single message have the same fingerprint', async ({ inbox }) => {
  const messages = [ALL_BYTES, '\ufeff\u2603', '', null].map((body, id) => ({ id, body }));
  for (const message of messages) await inbox().process(message, nothing);
  const results = await inbox().processBatch(
    [...messages, { id: 0, body: ALL_BYTES.subarray(1) }, { id: 1, body: '' }], nothing);
  assert.deepEqual(results.map(({ outcome }) => outcome), [...messages.map(() => 'duplicate'), 'mismatch', 'mismatch']);
});

testDrivers('JSON fingerprints', async ({ inbox }) => {
  const json = inbox({ fingerprint: 'json' });
  const outcomes = (results) => results.map(({ outcome }) => outcome);
  const copies = ['{"a": 1, "b": 2}', '{"b":2,"a":1}', '\ufeff{"a":1,"b":2}', '{"a": 2}', '{'];
  assert.deepEqual(outcomes(await json.processBatch(copies.map((body) => ({ id: 'a', body })), nothing)),
    ['claimed', 'duplicate', 'duplicate', 'mismatch', 'mismatch']);

  const noJson = ['{', '"\\u0000"', '"\\ud83d"', ALL_BYTES].map((body, id) => ({ id, body }));
  for (const outcome of ['claimed', 'duplicate']) {
    assert.deepEqual(outcomes(await json.processBatch(noJson, nothing)), noJson.map(() => outcome));
    assert.equal((await json.act({ id: 'b', body: '{' }, nothing)).outcome, outcome);
  }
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
      at('s', 0, null), at('s', '1', 0, 'later'), at('s', 2n, 1), at('t', 2n ** 62n, -1)],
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

testPool('a side effect may return only a value that onDone takes', async ({ inbox }) => {
  const options = [{}, { onDone: (_, { id }) => id }, { onDone: (_, __, value) => value }];
  const results = await Promise.all(options.map((each, id) => inbox().act({ id }, async () => false, each)));
  assert.deepEqual(verdicts(results), ['dead', 'dead', 'ack']);
  assert.equal((await inbox().act({ id: 0 }, assert.fail)).outcome, 'duplicate');

  // Without a dead letter, only the open attempt keeps a copy from repeating the effect.
  assert.equal((await inbox({ storeDead: false }).act({ id: 'open' }, () => 0)).verdict, 'dead');
  assert.equal((await inbox().act({ id: 'open' }, assert.fail)).outcome, 'in_progress');
});

testDrivers('onDone commits with the completion', async ({ adapter, inbox, execute }) => {
  const published = [];
  const sender = inbox({ publish: ({ destination, body, headers }) => void published.push([destination, body, headers]) });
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

testPool('wasDone is not asked within the lease, and RetryLater is no failure', async ({ inbox, execute }) => {
  let asked = 0;
  const act = (error) => inbox().act({ id: 'a', body: 'x' }, throwing(error), { wasDone: () => !++asked });
  const results = [];
  for (const error of [new RetryLater(), new RetryLater(), new Error('no answer')]) results.push(await act(error));
  assert.deepEqual([verdicts(results), asked], [['retry', 'retry', 'retry'], 0]);
  for (const verdict of ['retry', 'retry', 'dead']) {
    await execute(EXPIRE);
    assert.equal((await act(new Error('no answer'))).verdict, verdict);
  }
});

testDrivers('a handler that releases its claim is not acknowledged', async (world) => {
  const { adapter, consumer, inbox } = world;
  const release = (tx) => adapter.query(tx, `SELECT "In box".idem_release('a', $1)`, [consumer]);
  assert.equal((await inbox().process({ id: 'a', body: 'x' }, release)).verdict, 'dead');
});

testPool('values get through', async ({ inbox }) => {
  const batch = await inbox().processBatch([{ id: 'a' }, { id: 'a' }, { id: 'b' }], async (_, { id }) => id);
  assert.deepEqual(batch.map(({ value }) => value), ['a', undefined, 'b']);
  assert.equal((await inbox().process({ id: 'c' }, () => 7)).value, 7);
  let recorded;
  const paid = await inbox().act({ id: 'd' }, async () => 'payment-1', { onDone: (_, __, id) => { recorded = id; } });
  assert.deepEqual([paid.value, recorded, paid], ['payment-1', 'payment-1', { verdict: 'ack', outcome: 'claimed' }]);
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
  const down = new Inbox(fromPool(new Pool({ host: __dirname })), 'c', {
    attempts: 1, storeDead: false, retryForMs: 0, logger: { warn: nothing, error: nothing },
  });
  for (const each of [down, inbox({ schema: 'missing', attempts: 1, storeDead: false, retryForMs: 0 })]) {
    assert.equal((await each.process({ id: 'a' }, nothing)).verdict, 'retry');
  }
});

testPool('concurrent copies take effect once', async ({ inbox, effects }) => {
  const results = await Promise.all(Array.from({ length: 40 }, (_, n) => inbox().process(
    { id: n >> 2 }, (client, { id }) => client.query('INSERT INTO effect VALUES ($1)', [id]))));
  assert.deepEqual([...new Set(verdicts(results))], ['ack']);
  assert.deepEqual(await effects(), [...'0123456789']);
});

testPool('mistakes are thrown', async ({ adapter, inbox }) => {
  for (const options of [{ attempts: 0 }, { maxWaitMs: -1 }, { fingerprint: 'md5' },
    { retryForMs: -1 }, { publishTimeoutMs: 0 }, { observe: {} }, { logger: nothing }]) {
    assert.throws(() => inbox(options), UsageError);
  }
  assert.throws(() => new Inbox(adapter, ''), UsageError);
  for (const database of [new Pool(), undefined, { transaction: nothing, query: {} }]) {
    assert.throws(() => new Inbox(database, 'c'), UsageError);
  }
  await assert.rejects(inbox().process({ id: 'a', body: { parsed: true } }, nothing), UsageError);
});

testPool('installing leaves the extension alone, in whichever schema', async ({ execute, other, value }) => {
  await execute('SET search_path = public');
  await install(other, 'In box');
  await install(other);
  assert.equal(await value("SELECT count(*)::int FROM pg_proc WHERE proname = 'idem_version'"), 1);
});
