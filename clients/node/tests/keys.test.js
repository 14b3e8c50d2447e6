// A key is never lost without a word. clients/tests/contract tests the order itself.
'use strict';

const assert = require('node:assert/strict');
const { nothing, testPool } = require('./drivers');

testPool('a key in the first argument is ignored, with one warning', async ({ runner, logged }) => {
  const keys = [];
  for (const method of ['tryOnce', 'handle', 'receive']) {
    const consumer = runner((_, { key }) => keys.push(key));
    for (const n of [1, 2]) await consumer[method]({ id: method + n, key: 0 }, { properties: {} });
    await consumer.stop();
    assert.equal(logged.length, 1, method);
    assert.match(logged.pop(), /^warn .*ignores the member key/);
  }
  assert.deepEqual(new Set(keys), new Set([null]));
});

testPool('there is no warning if the program has decided on the key', async ({ runner, logged }) => {
  await runner(nothing).tryOnce({ id: 1, key: 'k' }, { key: 'k' });
  await runner(nothing).tryOnce({ id: 2, key: 'k' }, { key: null });
  await runner(nothing).tryOnce({ id: 3, key: null });
  await runner(nothing, { findKey: () => null }).tryOnce({ id: 4, key: 'k' });
  assert.deepEqual(logged, []);
});

testPool("a copy of a handler's message keeps the key", async ({ runner }) => {
  let copy;
  await runner((_, message) => { copy = { ...message, body: 'decoded' }; }).handle({ id: 1 }, { key: 'k' });
  assert.equal(copy.key, 'k');
});

testPool('a key that may have been rounded is refused, with the remedy', async ({ runner }) => {
  await assert.rejects(runner(nothing).handle({ id: 1 }, { key: 2 ** 60 }), /exceeds 53 bits.*text/);
});
