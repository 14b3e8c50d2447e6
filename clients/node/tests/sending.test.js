// Publishing and the sweeper, beyond the shared scenarios.
'use strict';

const assert = require('node:assert/strict');
const { setTimeout: sleep } = require('node:timers/promises');
const { InvalidMessage } = require('idem-inbox');
const { testDrivers, testPool, verdicts } = require('./drivers');

const UNSENT = `SELECT ARRAY(SELECT convert_from(body, 'UTF8') FROM idem_outbox JOIN idem_consumer USING (consumer_id)
  WHERE name = $consumer ORDER BY stored_at)`;

/** Stores bodies such as "a1" for the message "a", without publishing them. */
function store(inbox, ...bodies) {
  const sender = inbox();
  return sender.processBatch([...new Set(bodies.map((body) => body[0]))].map((id) => ({ id })), async (tx, message) => {
    for (const body of bodies) if (body[0] === message.id) await sender.send(tx, message, 'out', body);
  });
}

testDrivers('the sweeper passes a failing message and keeps the order', async ({ inbox, execute }) => {
  const published = [];
  let refused = 'a1';
  const sweeper = inbox({
    publish({ body }) {
      if (String(body) === refused) throw new Error('refused');
      published.push(String(body));
    },
  });
  await store(inbox, 'a1', 'a2', 'b1', 'b2');
  assert.equal(await sweeper.sweep(3_600_000), 0);
  await assert.rejects(sweeper.sweep(0), /refused/);
  refused = null;
  assert.equal(await sweeper.sweep(0), 0);
  await execute("SELECT idem_age('1 min')");
  assert.equal(await sweeper.sweep(0), 2);
  assert.deepEqual(published, ['b1', 'b2', 'a1', 'a2']);
});

testPool('the sweeper passes more failing messages than it takes at once', async ({ inbox }) => {
  const published = [];
  const sweeper = inbox({ publish: ({ body }) => { assert.ok(body >= 120); published.push(Number(body)); } });
  await inbox().processBatch(Array.from({ length: 122 }, (_, id) => ({ id })),
    (tx, message) => sweeper.send(tx, message, 'out', String(message.id)));
  await assert.rejects(sweeper.sweep(0), assert.AssertionError);
  assert.deepEqual(published, [120, 121]);
});

testPool('the sweeper publishes outside a transaction, and deletes as it goes', async ({ inbox, value }) => {
  await store(inbox, 'a1', 'b1');
  assert.equal(await inbox({
    async publish({ body }) {
      // The dispatcher may be recording an earlier message, but no transaction waits for this one.
      while (await value("SELECT count(*)::int FROM pg_stat_activity WHERE usename = 'app' AND xact_start IS NOT NULL AND query ~ 'idem_unsent'")) await sleep(20);
      while (String(body) === 'b1' && (await value(UNSENT)).includes('a1')) await sleep(20);
    },
  }).sweep(0), 2);
});

testPool('a publish that hangs is a recorded failure', async ({ inbox, value }) => {
  await store(inbox, 'a1');
  await assert.rejects(inbox({ publishTimeoutMs: 20, publish: () => new Promise(() => {}) }).sweep(0), /more than 20 ms/);
  assert.deepEqual(await value(UNSENT), ['a1']);
  assert.equal(await value("SELECT count(*)::int FROM idem_outbox WHERE error ~ 'more than 20 ms'"), 1);
});

testPool("a socket's boolean is no confirmation, and a sweep parks its message", async ({ inbox, value }) => {
  await store(inbox, 'a1');
  await assert.rejects(inbox({ publish: () => true }).sweep(0), /return nothing/);
  assert.equal(await inbox({ publish: assert.fail }).sweep(0), 0);
  assert.deepEqual(await value(UNSENT), ['a1']);
});

testDrivers('a null body stays null, and binary headers stay binary', async ({ inbox }) => {
  const published = [];
  const sender = inbox({ publish: ({ body, headers }) => void published.push([body, headers]) });
  const headers = { key: Buffer.from([0, 255]), all: [Buffer.alloc(0), 'é', 1.5, null], like: { $idem_bytes: '!' } };
  await sender.process({ id: 'a' }, async (tx, message) => {
    await sender.send(tx, message, 'out', null, headers);
    await sender.send(tx, message, 'out', undefined);
    await assert.rejects(sender.send(tx, message, 'out', 'x', { price: NaN }), TypeError);
  });
  assert.deepEqual(published, [[null, headers], [Buffer.alloc(0), {}]]);
});

testDrivers("a stream's messages leave in order", async ({ inbox, execute, logged }) => {
  const published = [];
  let failure = new Error('refused');
  const sender = inbox({
    publish({ body }) {
      if (String(body) === '1' && failure) throw failure;
      published.push(String(body));
    },
  });
  const deliver = async (...positions) => verdicts(await sender.processBatch(
    positions.map((position) => ({ stream: 's', position, after: position ? position - 1 : null })),
    (tx, message) => sender.send(tx, message, 'out', String(message.position))));

  assert.deepEqual(await deliver(0, 1, 2), ['ack', 'retry', 'retry']);
  assert.deepEqual(await deliver(3), ['retry']);
  failure = new InvalidMessage('too large');
  assert.deepEqual(await deliver(3, 4), ['ack', 'ack']);
  assert.match(logged.at(-1), /^error .*ack \(InvalidMessage: too large\)/);
  failure = null;
  assert.deepEqual([await deliver(5), await sender.sweep(0), published], [['ack'], 0, ['0']]);
  await execute('SELECT idem_replay($consumer)');
  assert.deepEqual([await sender.sweep(0), published], [5, [...'012345']]);
});

testPool("a position publishes its stream's whole backlog first", async ({ inbox }) => {
  const published = [];
  const sender = inbox({ publish: ({ body }) => void published.push(Number(body)) });
  const send = (tx, message) => sender.send(tx, message, 'out', String(message.position));
  const positions = Array.from({ length: 250 }, (_, n) => ({ stream: 's', position: n, after: n ? n - 1 : null }));
  await inbox().processBatch(positions.slice(0, 248), send);
  await sender.processBatch(positions.slice(246), send);
  assert.deepEqual(published, positions.map(({ position }) => position));
});

testPool('a sweep ends after one timeout while the broker hangs', async ({ inbox }) => {
  await store(inbox, 'a1', 'b1', 'c1');
  let calls = 0;
  const publish = () => new Promise(() => { calls++; });
  await assert.rejects(inbox({ publishTimeoutMs: 20, publish }).sweep(0), /more than 20 ms/);
  assert.ok(calls <= 2);
});
