// Transient errors, retries of dead letters, and what operators see.
'use strict';

const assert = require('node:assert/strict');
const { once } = require('node:events');
const { createServer } = require('node:http');
const { InvalidMessage, RetryLater, UsageError } = require('idem-inbox');
const {
  deferred, nothing, testDrivers, testPool, throwing, verdicts,
} = require('./drivers');
const { SUPERUSER } = require('./servers');

const ALL_BYTES = Buffer.from([...Array(256).keys(), ...Buffer.from('\\000')]);
const REPLAY = 'SELECT idem_replay($consumer)';

async function retried(inbox) {
  const letters = [];
  await inbox.retryDue((_, letter) => { letters.push(letter); });
  return letters;
}

testPool("fetch()'s errors are transient, until they have lasted too long", async ({ t, inbox }) => {
  const server = createServer(({ url, socket }) => url === '/reset' && socket.destroy()).listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.after(() => server.close().closeAllConnections());
  const url = `http://127.0.0.1:${server.address().port}`;
  const handlers = [
    () => fetch(`${url}/reset`),
    () => fetch(url, { signal: AbortSignal.timeout(10) }),
    () => { server.close().closeAllConnections(); return fetch(url); },
    throwing(Object.assign(new Error('as from axios'), { response: { status: 503 } })),
  ];
  for (const [id, handler] of handlers.entries()) {
    assert.equal((await inbox().process({ id, body: 'x' }, handler)).verdict, 'retry');
    assert.equal((await inbox({ retryForMs: 0 }).process({ id, body: 'x' }, handler)).verdict, 'dead');
  }
  const broken = throwing(Object.assign(new Error(), { status: 500 }));
  assert.equal((await inbox().process({ id: 'a', body: 'x' }, broken)).verdict, 'dead');
});

testPool("a message's clock outlives the inbox object, and ends with the message", async ({ t, inbox, execute }) => {
  let now = 0;
  t.mock.method(performance, 'now', () => now);
  const timeOut = (tx) => tx.query("SELECT fail('57014')");
  const results = [];
  for (now of [1, 300_000, 300_001]) results.push(await inbox().process({ id: 'a' }, timeOut));
  assert.deepEqual(verdicts(results), ['retry', 'retry', 'dead']);
  await execute("SELECT idem_forget('a', $consumer)");
  assert.equal((await inbox().process({ id: 'a' }, timeOut)).verdict, 'retry');
});

testPool('every retry pauses, and errors double the pause until an ack', async ({ t, inbox, execute }) => {
  const sleep = t.mock.method(require('node:timers/promises'), 'setTimeout', async () => {});
  const consumer = inbox({ pauseMs: 1500 });
  const diskFull = (tx) => tx.query("SELECT fail('53100')");
  await execute("SELECT idem_begin('begun', $consumer, lease => '1 hour')");
  await consumer.act({ id: 'begun' }, nothing);
  await consumer.process({ id: 'a' }, throwing(new RetryLater()));
  for (let i = 0; i < 3; i++) await consumer.processBatch([{ id: 'a' }, { id: 'b' }], diskFull);
  await consumer.process({ id: 'c' }, nothing);
  await Promise.all([...'ab'].map((id) => consumer.process({ id }, diskFull)));
  await consumer.process({ id: 'a' }, diskFull);
  assert.deepEqual(sleep.mock.calls.map((call) => call.arguments[0]),
    [1500, 1500, 1500, 3000, 5000, 1500, 1500, 3000]);
});

testDrivers('a message that the broker drops after a retry verdict is not lost', async (world) => {
  const { adapter, inbox, execute, listed } = world;
  const message = { id: 'a', body: 'x', headers: { h: 1 } };
  assert.equal((await inbox().process(message, throwing(new RetryLater()))).verdict, 'retry');
  const die = (tx) => adapter.query(tx, 'SELECT die()::text', []);
  assert.equal((await inbox().process({ id: 'b', body: 'y' }, die)).verdict, 'retry');
  await inbox().process({ id: 'again', body: 'x' }, throwing(new RetryLater()));
  assert.equal((await inbox().process({ id: 'again', body: 'x' }, nothing)).outcome, 'claimed');
  await inbox({ storeDead: false })
    .process({ id: 'not kept', body: 'x' }, throwing(new RetryLater()));
  await execute("SELECT idem_age('4 min')");
  assert.deepEqual([await retried(inbox()), await listed()], [[], {}]);
  await execute("SELECT idem_age('1 min')");
  assert.deepEqual(await retried(inbox()), [message, { id: 'b', body: 'y', headers: {} }]);
});

testPool('a message is listed before a quorum queue would drop it', async (world) => {
  const { inbox, execute, listed } = world;
  const deliver = async (id, headers) => assert.equal(
    (await inbox().process({ id, body: 'x', headers }, throwing(new RetryLater()))).verdict,
    'retry');
  for (let i = 0; i < 9; i++) await deliver('a');
  await deliver('b', { 'x-delivery-count': 9 });
  assert.deepEqual(await listed(), {});
  for (let i = 0; i < 2; i++) await deliver('a');
  await deliver('b', { 'x-delivery-count': 10 });
  assert.deepEqual(await listed(), { a: 'retrying', b: 'retrying' });
  await execute("SELECT idem_age('3 min')");
  assert.deepEqual(await retried(inbox()), []);
  assert.equal((await inbox().process({ id: 'a', body: 'x' }, nothing)).outcome, 'claimed');
  assert.deepEqual(await listed(), { b: 'retrying' });
});

testPool("BullMQ's request to run a job later is rolled back and thrown", async ({ inbox, effects }) => {
  const delayed = Object.assign(new Error('bullmq:movedToDelayed'), { name: 'DelayedError' });
  for (const signal of [delayed, new Error('bullmq:rateLimitExceeded')]) {
    await assert.rejects(inbox().process({ id: 'a', body: 'x' }, async (tx) => {
      await tx.query("INSERT INTO effect VALUES ('a')");
      throw signal;
    }), (error) => error === signal);
  }
  assert.deepEqual([await effects(), (await inbox().process({ id: 'a' }, nothing)).outcome], [[], 'claimed']);
});

testDrivers('a letter returns with every byte and header', async ({ inbox, execute }) => {
  const headers = {
    text: 'é', bytes: ALL_BYTES, nested: [{ view: new Uint8Array([0, 1, 2]).subarray(1) }], map: new Map([['k', 1]]),
    time: new Date(0), big: 2n ** 64n, nan: NaN, nul: 'a\0', 'k\0': true, json: '{"a": 1}', $idem_text: true,
  };
  const circular = {};
  circular.self = circular;
  await inbox().process({ id: '{"a": 1}', body: ALL_BYTES, headers }, throwing(new Error()));
  await execute(REPLAY);
  assert.deepEqual(await retried(inbox()), [{
    id: '{"a": 1}',
    body: ALL_BYTES,
    headers: {
      text: 'é', bytes: ALL_BYTES, nested: [{ view: Buffer.from([1, 2]) }], map: { k: 1 }, json: '{"a": 1}',
      time: '1970-01-01T00:00:00.000Z', big: '18446744073709551616', nan: 'NaN', nul: Buffer.from('a\0'), 'k\\u0000': true,
    },
  }]);
  await inbox().process({ id: 'b', body: '', headers: circular }, throwing(new Error()));
  await execute(REPLAY);
  assert.deepEqual(await retried(inbox()), [{ id: 'b', body: '', headers: {} }]);
});

testPool('a retry finds headers as the first try did', async (world) => {
  const { inbox, execute } = world;
  const entries = [['X-GitHub-Event', 'push'], ['get', 'no method']];
  for (const [Container, name] of [[Headers, 'x-github-event'], [Map, 'X-GitHub-Event']]) {
    const headers = new Container(entries);
    await inbox().process({ id: name, body: 'x', headers }, throwing(new Error()));
    await execute(REPLAY);
    const [letter] = await retried(inbox());
    assert.equal(letter.headers.get('X-GitHub-Event'), 'push');
    assert.deepEqual(new Map(letter.headers), new Map(headers));
  }
});

testDrivers("idem_dead()'s payloads are decoded, and substitutes stay parked", async ({ inbox, execute, logged, dead }) => {
  await execute("SELECT idem_dead('a', $consumer, 'old', to_jsonb(encode($1, 'escape')))", [ALL_BYTES]);
  await execute(`SELECT idem_dead('b', $consumer, 'old', '{"title":"é"}')`);
  await execute(String.raw`SELECT idem_dead('c', $consumer, 'not escaped', '"é \\x"')`);
  await inbox().process({ id: '', body: 'no id' }, nothing);
  await execute(REPLAY);
  const letters = await retried(inbox());
  assert.deepEqual(Object.fromEntries(letters.map(({ id, body }) => [id, body])),
    { a: ALL_BYTES, b: Buffer.from('{"title": "é"}'), c: Buffer.from('é \\x') });
  assert.deepEqual(await dead(), ['no id']);
  assert.match(logged.at(-1), /^error .*substitute:.*republish/);
});

testPool('concurrent retries take effect once, up to their limit', async ({ inbox, execute, effects }) => {
  const ids = Array.from({ length: 25 }, (_, n) => String(10 + n));
  await inbox({ attempts: 1 }).processBatch(ids.map((id) => ({ id, body: id })), throwing(new Error()));
  const insert = (tx, { id }) => tx.query('INSERT INTO effect VALUES ($1)', [id]);
  await execute(REPLAY);
  assert.equal(await inbox().retryDue(insert, 12), 12);
  // The first retry stalls until its letter is due again, and a second one takes it too.
  let second;
  const first = await inbox({
    async observe(_, run) {
      await execute("SELECT idem_age('1 hour')");
      second = await inbox().retryDue(insert);
      await run();
    },
  }).retryDue(insert);
  assert.deepEqual([first, second, await effects()], [0, 13, ids]);
});

testPool('a verdict is logged on one line, followed by its stack', async ({ inbox, consumer, logged }) => {
  await inbox().process({ id: 'fine', body: 'x' }, nothing);
  await inbox().process({ id: 'fine', body: 'y' }, nothing);
  await inbox().process({ id: '%s\nforged', body: 'x' }, function reserve() {
    throw new InvalidMessage('no\n    at forged');
  });
  await inbox().process({ id: 'a' }, throwing(new RetryLater('soon')));
  assert.deepEqual(logged.map((text) => text.split('\n')[0].replace(consumer, 'c')), [
    "error consumer 'c', message 'fine': dead (mismatch)",
    "error consumer 'c', message '%s\\u000aforged': dead (InvalidMessage: no\\u000a    at forged)",
    "warn consumer 'c', message 'a': retry (RetryLater: soon)"]);
  assert.match(logged[1].split('\n')[1], /^ +at reserve /);
});

testDrivers('a mistake in the setup is logged with its remedy', async ({ inbox, execute, logged }) => {
  for (const schema of [undefined, 'missing']) {
    assert.equal((await inbox({ schema }).process({ id: 'a' }, nothing)).verdict, 'retry');
    assert.match(logged.pop(), /not found.*Install the inbox, or pass its schema/);
    await inbox({ schema }).runDue(nothing);
    assert.match(logged.pop(), /retryDue\(\) failed.*Install the inbox, or pass its schema/);
  }
  await execute(`SELECT idem_register($consumer, owner => '${SUPERUSER}')`);
  assert.equal((await inbox().process({ id: 'a' }, nothing)).verdict, 'retry');
  assert.match(logged.pop(), /permission denied|owner|belongs/);
});

testPool('observe wraps each call and each letter', async ({ inbox, consumer, execute }) => {
  const seen = [];
  const observed = inbox({
    async observe(call, run) {
      assert.deepEqual([call.consumer, call.results], [consumer, []]);
      await run();
      seen.push([call.operation, ...call.messages.map(({ id }) => id), ...verdicts(call.results)].join(' '));
    },
  });
  await observed.processBatch([{ id: 'a' }, { id: 'b', body: 'x' }], (_, { body }) => assert.ok(!body));
  await observed.act({ id: 'c' }, nothing);
  await execute(REPLAY);
  await observed.retryDue(nothing);
  assert.deepEqual(seen, ['process a b ack dead', 'act c ack', 'retry b ack']);
  await assert.rejects(inbox({ observe: nothing }).process({ id: 'd' }, nothing), UsageError);
});

testPool('runDue() retries and sweeps, one call at a time, and logs errors', async ({ inbox, execute, logged }) => {
  const consumer = inbox({ publish: throwing(new Error('the broker is down')) });
  await inbox().process({ id: 'a' }, (tx, message) => consumer.send(tx, message, 'out', 'x'));
  await consumer.processBatch([{ id: 'b', body: 'x' }], throwing(new Error()));
  await execute("SELECT idem_age('2 min')");
  let calls = 0;
  await consumer.runDue(async () => {
    calls++;
    await consumer.runDue(nothing);
    assert.doesNotMatch(logged.at(-1), /sweep/);
  });
  assert.equal(calls, 1);
  assert.match(logged.at(-1), /^error .*sweep\(\) failed \(Error: the broker is down\)/);
  await assert.rejects(consumer.runDue(), UsageError);
});

testPool('a handler that hangs stops neither the sweeps nor the other retries', async (world) => {
  const { t, inbox, execute, logged } = world;
  let now = 0;
  t.mock.method(performance, 'now', () => now);
  const [published, tried] = [[], []];
  const consumer = inbox({ publish: ({ body }) => void published.push(String(body)) });
  await inbox().process({ id: 'a' }, (tx, message) => consumer.send(tx, message, 'out', 'x'));
  await execute(`SELECT idem_fail(id, $consumer, 'failed', 'x')
    FROM unnest('{hangs,next}'::text[]) id`);
  await execute("SELECT idem_age('2 min')");
  const [started, hanging] = [deferred(), deferred()];
  function handler(_, { id }) {
    tried.push(id);
    started.resolve();
    return id === 'hangs' && hanging.promise;
  }

  const first = consumer.runDue(handler);
  t.after(() => { hanging.resolve(); return first; });
  await started.promise;
  now = 5000;
  await consumer.runDue(handler);
  assert.deepEqual([published, tried, logged], [['x'], ['hangs'], []]);
  now = 60_000;
  await consumer.runDue(handler);
  await consumer.runDue(handler);
  assert.deepEqual(tried, ['hangs', 'next']);
  assert.match(logged.join('\n'), /^error .*'hangs': a retry has been running.*$/);
});

testPool('each redelivery postpones the stored copy', async ({ inbox, execute }) => {
  const deliver = (id, headers, options) =>
    inbox(options).process({ id, body: 'x', headers }, throwing(new RetryLater()));
  for (let i = 0; i < 3; i++) {
    await deliver('a');
    await deliver('listed', { 'x-delivery-count': 10 + i });
    await execute("SELECT idem_age('4 min')");
    assert.deepEqual(await retried(inbox()), []);
  }
  await execute("SELECT idem_age('2 min')");
  assert.deepEqual((await retried(inbox())).map(({ id }) => id).sort(), ['a', 'listed']);

  await deliver('b', {}, { retryForMs: 0 });
  assert.deepEqual(await retried(inbox()), []);
});

testPool('a stored copy follows the schedule once its message is dead', async ({ inbox, execute }) => {
  await execute("SELECT idem_set_schedule($consumer, first => '1 s')");
  await inbox().process({ id: 'a', body: 'x' }, throwing(new RetryLater()));
  await inbox().process({ id: 'a', body: 'x' }, throwing(new Error()));
  await execute("SELECT idem_age('1 min')");
  assert.equal((await retried(inbox())).length, 1);
});
