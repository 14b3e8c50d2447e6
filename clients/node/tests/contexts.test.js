// The asynchronous context in which a runner does its due work, and the advice about it.
'use strict';

const assert = require('node:assert/strict');
const { AsyncLocalStorage } = require('node:async_hooks');
const { nothing, testPool, until } = require('./drivers');
const { example } = require('./manual');

const AsyncFunction = (async () => {}).constructor;

for (const isStarted of [false, true]) {
  testPool(`a polling runner warns once unless it was started: ${isStarted}`, async ({ t, runner }) => {
    const { mock } = t.mock.method(process, 'emitWarning', nothing);
    const [tenant, seen] = [new AsyncLocalStorage(), {}];
    const consumer = runner((_, { id }) => { seen[id] = tenant.getStore() ?? 'nobody'; });
    if (isStarted) await consumer.start();
    for (const id of ['acme', 'globex']) await tenant.run(id, () => consumer.receive({ id, body: '' }));
    await until(() => seen.globex);
    assert.equal(seen.globex, isStarted ? 'nobody' : 'acme');
    assert.deepEqual(mock.calls.map((call) => call.arguments[1].code), isStarted ? [] : ['IDEM_INBOX_NOT_STARTED']);
  });
}

testPool("a runner without polling needs no start(), and has its tenant with UPGRADING.md's remedy", async (world) => {
  const { mock } = world.t.mock.method(process, 'emitWarning', nothing);
  const [tenant, seen] = [new AsyncLocalStorage(), []];
  const consumer = world.runner(() => { seen.push(tenant.getStore()); }, { polling: false });
  const remedy = new AsyncFunction('tenant', 'runners', example('UPGRADING.md', 'run-due'));
  const runDue = () => remedy(tenant, new Map([['acme', consumer]]));
  await consumer.receive({ id: 'from a timer', body: '' });
  await runDue();
  await consumer.receive({ id: "after another tenant's request", body: '' });
  await tenant.run('globex', runDue);
  assert.deepEqual([seen, mock.callCount()], [['acme', 'acme'], 0]);
});
