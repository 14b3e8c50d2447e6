// The dispatcher and a handler's sends, beyond what clients/tests/contract covers.
'use strict';

const assert = require('node:assert/strict');
const { setTimeout: sleep } = require('node:timers/promises');
const { Relay } = require('idem-inbox');
const { fromPool } = require('idem-inbox/pg');
const { DRIVERS, deferred, newPool, nothing, testDrivers, testPool, until } = require('./drivers');

const UNSENT = 'SELECT coalesce(sum(unsent), 0)::int FROM idem_backlog WHERE consumer = $consumer';
const enqueue = (destination, count) =>
  `SELECT idem_enqueue_text($consumer, '${destination}', n::text) FROM generate_series(1, ${count}) n`;

async function startRelay({ t, adapter, consumer, logged }, options, own = adapter) {
  const logger = { warn: (text) => logged.push(text), error: (text) => logged.push(text) };
  const relay = new Relay(own, consumer, { logger, graceMs: 0, ...options });
  t.after(() => relay.stop());
  await relay.start();
  return relay;
}

testPool('ten more unkeyed messages begin each half second', async (world) => {
  const [gate, times] = [deferred(), []];
  await world.execute(`${enqueue('out', 15)}; ${enqueue('email', 15)}`);
  const call = () => { times.push(performance.now()); return gate.promise; };
  const started = performance.now();
  await startRelay(world, { publish: call, effects: { email: call } });
  await until(() => times.length === 30);
  times.forEach((time, index) => assert.ok(time - started >= 490 * Math.floor(index / 10)));
  gate.resolve();
  await until(async () => await world.value(UNSENT) === 0);
});

testPool('a runner without effects publishes one at a time, each claim in order', async (world) => {
  const { execute, runner, value } = world;
  for (const id of 'abc') {
    await execute(`SELECT idem_claim('${id}', $consumer),
      idem_send_text('out', '${id}1'), idem_send_text('out', '${id}2'), idem_complete()`);
  }
  await execute(`UPDATE idem_outbox SET stored_at = stored_at - interval '61 s'
    WHERE consumer_id = (SELECT consumer_id FROM idem_consumer WHERE name = $consumer)`);
  const steps = [];
  async function publish({ body }) {
    steps.push(String(body));
    await sleep(steps.length === 1 ? 700 : 10);
    steps.push('end');
  }
  await runner(nothing, { publish }).start();
  await until(async () => await value(UNSENT) === 0);
  assert.match(steps.join(), /^(\w\d,end,?){6}$/);
  for (const id of 'abc') assert.deepEqual(steps.filter((step) => step[0] === id), [`${id}1`, `${id}2`]);
});

testPool('the limits of an effect are shared by all that have the object', async (world) => {
  let [running, most] = [0, 0];
  async function perform() {
    most = Math.max(most, ++running);
    await sleep(100);
    running--;
  }
  const effects = { email: { perform, concurrency: 1 } };
  await world.execute(enqueue('email', 6));
  await Promise.all([startRelay(world, { effects }), startRelay(world, { effects })]);
  await until(async () => await world.value(UNSENT) === 0);
  assert.equal(most, 1);
});

testPool('a relay works at SERIALIZABLE if its adapter runs a query first', async (world) => {
  const inner = fromPool(newPool(world.database, { options: '-c default_transaction_isolation=serializable' }));
  const transaction = (work) => inner.transaction(async (tx) => {
    await tx.query('SELECT 1');
    return work(tx);
  });
  await world.execute(enqueue('out', 3));
  await startRelay(world, { publish: nothing }, { ...inner, transaction });
  await until(async () => await world.value(UNSENT) === 0);
  assert.deepEqual(world.logged, []);
});

testPool('a send is published although the program discards prepared statements', async (world) => {
  const { database, runner, logged } = world;
  const published = [];
  const consumer = runner(async (tx, { id, send }) => {
    await send('out', id);
    if (id === 'c') await tx.query('DEALLOCATE ALL');
  }, { publish: ({ body }) => void published.push(String(body)) }, fromPool(newPool(database, { max: 2 })));
  for (const id of 'abc') await consumer.handle({ id });
  assert.deepEqual([published, logged], [['a', 'b', 'c'], []]);
});

testDrivers('a send after the end of its handler is refused', async ({ runner, value }) => {
  const sends = [];
  const consumer = runner(async (_, { send }) => {
    sends.push(send);
    if (sends.length === 2) await assert.rejects(sends[0]('out', 'late'), /the transaction has ended/);
    await send('out', 'in time');
  });
  for (const id of 'ab') await consumer.handle({ id });
  assert.equal(await value(UNSENT), 2);
});

testPool('only a keyed message has the property orderingKey', async ({ runner }) => {
  const { sent } = await runner(async (_, { send }) => {
    await send('out', '', {}, { orderingKey: 7n });
    await send('out', '', {}, { orderingKey: null, isEffect: true });
  }).tryOnce({ id: 'a' });
  const [keyed, { properties, id, idempotencyKey }] = sent;
  assert.deepEqual(keyed.properties, { ...properties, orderingKey: '7' });
  assert.equal(Object.keys(properties).length, 12);
  assert.notEqual(idempotencyKey, id);
});

testDrivers('an integer is the same idName as its text', async ({ runner, execute }) => {
  const seen = [];
  for (const idName of ['7', 7, 7n]) {
    const { sent: [{ id, idempotencyKey, properties }] } = await runner(
      (_, { send }) => send('pay', '', {}, { idName, isEffect: true })).tryOnce({ id: 'a' });
    assert.ok(!('idName' in properties));
    seen.push(`${id} ${idempotencyKey}`);
    await execute(`SELECT idem_sent('{${id}}'), idem_forget('a', $consumer)`);
  }
  assert.equal(new Set(seen).size, 1);
}, DRIVERS.slice(0, 2));
