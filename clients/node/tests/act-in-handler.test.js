// How act() finds out that a runner's handler is calling it.
'use strict';

const assert = require('node:assert/strict');
const { DRIVERS, deferred, nothing, testDrivers, testPool, until } = require('./drivers');

// In the first of these tests, the process has no Inbox until the handler makes one.
testDrivers("act() refuses to wait for its handler's claim, in a retry too", async (world) => {
  const { runner, inbox } = world;
  const results = [];
  const consumer = runner(async (_, message) => {
    results.push(await inbox().act(message, nothing).then(JSON.stringify, String));
  }, { timeLimitMs: 600_000 });
  await consumer.handle({ id: 'fresh' });
  await consumer.receive({ id: 'letter' });
  await until(() => results.length === 2);
  for (const result of results) assert.match(result, /^UsageError: .* effects/);
}, DRIVERS.slice(0, 2));

testPool('act() is left alone while a handler runs elsewhere, and after its end', async (world) => {
  const { runner, inbox, logged } = world;
  const [acting, begun, gate, ended] = [inbox(), deferred(), deferred(), deferred()];
  let late;
  const handled = runner(() => {
    late = ended.promise.then(() => acting.act({ id: 'late' }, nothing));
    begun.resolve();
    return gate.promise;
  }).handle({ id: 'a' });
  await begun.promise;
  const concurrent = await acting.act({ id: 'concurrent' }, nothing);
  gate.resolve();
  ended.resolve(await handled);
  assert.deepEqual([concurrent.outcome, (await late).outcome, logged], ['claimed', 'claimed', []]);
});
