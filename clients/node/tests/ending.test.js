// A handler of an Inbox that ends its transaction, beyond what clients/tests/contract covers.
'use strict';

const assert = require('node:assert/strict');
const { UsageError } = require('idem-inbox');
const { fromPool } = require('idem-inbox/pg');
const { fromPrisma } = require('idem-inbox/prisma');
const { DRIVERS, deferred, newPool, nothing, ownAdapter, testDrivers, testPool, until, verdicts } = require('./drivers');
const { newPrisma } = require('./prisma');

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
    [['ack', 'dead', 'ack'], [...'ac'], { b: 'parked' }]);
});

testDrivers('a branch that writes while another rolls back and throws is not repeated', async (world) => {
  const { adapter, inbox, runner, effects, listed } = world;
  const handler = (tx, { id }) => Promise.all([
    adapter.query(tx, 'ROLLBACK', []).then(() => { throw new Error('passing'); }),
    adapter.query(tx, write(id), []),
  ]);
  await inbox().process({ id: 'inbox', body: '' }, handler);
  await runner(handler, { polling: false }).handle({ id: 'runner', body: '' });
  assert.deepEqual(await listed(), { inbox: 'parked', runner: 'parked' });
  assert.equal(new Set(await effects()).size, (await effects()).length);
});

testDrivers('a handler that only rolls back and throws is retried, even if it does not wait', async (world) => {
  const { adapter, inbox, runner, listed } = world;
  async function handler(tx, { id }) {
    const rollback = adapter.query(tx, 'ROLLBACK', []).catch(nothing);
    if (id.endsWith('waits')) await rollback;
    throw new Error('passing');
  }
  const consumer = runner(handler, { polling: false });
  for (const id of ['waits', 'hurries']) {
    await inbox().process({ id: `inbox ${id}`, body: '' }, handler);
    await consumer.handle({ id, body: '' });
  }
  assert.deepEqual(Object.values(await listed()), Array(4).fill('retrying'));
});

testPool('a query() that was bound before the ROLLBACK is not repeated', async ({ inbox, effects, listed }) => {
  await inbox().process({ id: 'a', body: '' }, async (tx) => {
    const query = tx.query.bind(tx);
    await query('ROLLBACK');
    await query(write('a'));
    throw new Error('passing');
  });
  assert.deepEqual([await effects(), await listed()], [['a'], { a: 'parked' }]);
});

testDrivers("after Prisma's timeout, the pool's next user is not refused", async (world) => {
  const pool = newPool(world.database, { max: 1 });
  const adapter = fromPrisma(newPrisma(pool), { maxWait: 60_000, timeout: 2000 });
  const [begun, released] = [deferred(), deferred()];
  const processing = world.inbox({ retryForMs: 600_000 }, adapter).process({ id: 'a', body: '' }, () => {
    begun.resolve();
    return released.promise;
  });
  await Promise.race([begun.promise, processing]);
  await until(() => pool.idleCount === 1);
  await pool.query('SELECT').finally(released.resolve);
  assert.equal((await processing).verdict, 'retry');
}, DRIVERS.slice(-1));

testPool("the code of idem_send()'s refusal parks a message only if its transaction has ended", async (world) => {
  const { inbox, runner, effects, listed } = world;
  const blind = ownAdapter(newPool(world.database));
  const steps = {
    ended: ['ROLLBACK', write('once'), `SELECT "In box".idem_send_text('out', '')`],
    open: ["SELECT fail('55000')"],
  };
  async function handler(tx, { body }) {
    for (const statement of steps[body]) await tx.query(statement);
  }
  for (const body of Object.keys(steps)) {
    await inbox({ retryForMs: 0 }, blind).process({ id: `inbox ${body}`, body }, handler);
    await runner(handler, { polling: false }, blind).handle({ id: `runner ${body}`, body });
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
