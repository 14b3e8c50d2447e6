// A handler of an Inbox that ends its transaction, beyond what clients/tests/contract covers.
'use strict';

const assert = require('node:assert/strict');
const { UsageError } = require('idem-inbox');
const { fromPool } = require('idem-inbox/pg');
const { newPool, testDrivers, testPool, verdicts } = require('./drivers');

const write = (id) => `INSERT INTO effect VALUES ('${id}')`;

testDrivers('a batch parks only the message whose handler went on after ROLLBACK', async (world) => {
  const { adapter, inbox, effects, listed } = world;
  const consumer = inbox();
  const results = await consumer.processBatch([...'abc'].map((id) => ({ id, body: '' })), async (tx, message) => {
    if (message.id === 'b') await adapter.query(tx, 'ROLLBACK', []);
    await adapter.query(tx, write(message.id), []);
    await consumer.send(tx, message, 'out', '');
  });
  assert.deepEqual([verdicts(results), await effects(), await listed()],
    [['ack', 'dead', 'ack'], [...'abc'], { b: 'parked' }]);
});

testPool("the code of idem_send()'s refusal parks a message only if its transaction has ended", async (world) => {
  const { inbox, runner, effects, listed } = world;
  const steps = {
    ended: ['ROLLBACK', write('once'), `SELECT "In box".idem_send_text('out', '')`],
    open: ["SELECT fail('55000')"],
  };
  async function handler(tx, { body }) {
    for (const statement of steps[body]) await tx.query(statement);
  }
  for (const body of Object.keys(steps)) {
    await inbox({ retryForMs: 0 }).process({ id: `inbox ${body}`, body }, handler);
    await runner(handler, { polling: false }).handle({ id: `runner ${body}`, body });
  }
  assert.deepEqual([await effects(), await listed()], [['once', 'once'],
    { 'inbox ended': 'parked', 'runner ended': 'parked', 'inbox open': 'retrying', 'runner open': 'retrying' }]);
});

testPool("without require_finish, a handler's COMMIT is reported, and the body kept", async (world) => {
  const adapter = fromPool(newPool(world.database, { options: '-c idem_inbox.require_finish=off' }));
  const handler = (tx) => tx.query('COMMIT');
  await assert.rejects(world.inbox({}, adapter).process({ id: 'a', body: 'a' }, handler), UsageError);
  await world.runner(handler, { polling: false }, adapter).handle({ id: 'b', body: 'b' });
  assert.deepEqual(await world.dead(), ['a', 'b']);
});
