// The retry loop's takes, beyond what clients/tests/contract covers.
'use strict';

const assert = require('node:assert/strict');
const { fromPool } = require('idem-inbox/pg');
const { deferred, newPool, testDrivers, testPool, until } = require('./drivers');

/** Returns a runner in which a letter is running, and the function that ends that letter. */
async function busyRunner({ runner }, handler, adapter) {
  const [begun, gate] = [deferred(), deferred()];
  const consumer = runner((tx, message) => {
    if (message.id !== 'slow') return handler(tx, message);
    begun.resolve();
    return gate.promise;
  }, { slots: 2 }, adapter);
  await consumer.receive({ id: 'slow', body: 'x' });
  await begun.promise;
  return [consumer, gate.resolve];
}

testDrivers('a letter that is taken while another runs arrives whole', async (world) => {
  const seen = deferred();
  const [consumer, end] = await busyRunner(world, (_, message) => seen.resolve(message));
  await consumer.receive({ id: 'a', body: Buffer.from([0, 255]), headers: { my_name: 'b' } });
  const { id, body, headers, tryNumber } = await seen.promise;
  end();
  assert.deepEqual([id, body, { ...headers }, tryNumber], ['a', Buffer.from([0, 255]), { my_name: 'b' }, 1]);
});

testPool('takes are prepared while a letter runs, and survive losing that', async (world) => {
  const { database, logged } = world;
  const pool = newPool(database, { max: 3 });
  let [tries, wasPrepared] = [0, false];
  const [consumer, end] = await busyRunner(world, async (tx) => {
    const { rows } = await tx.query("SELECT name FROM pg_prepared_statements WHERE statement ~ 'idem_retry_take'");
    for (const { name } of rows) await tx.query(`DEALLOCATE "${name}"`);
    wasPrepared ||= rows.length > 0;
    tries++;
  }, fromPool(pool));
  for (let id = 1; id <= 10; id++) {
    await consumer.receive({ id, body: 'x' });
    await until(() => tries === id);
  }
  end();
  assert.deepEqual([wasPrepared, logged], [true, []]);
});

testPool("an idle runner's polls notice a shorter timeout of the user's", async ({ database, runner }) => {
  const pool = newPool(database);
  let seen;
  const consumer = runner(async (tx) => {
    seen = (await tx.query('SHOW statement_timeout')).rows[0].statement_timeout;
  }, {}, fromPool(pool));
  await consumer.start();
  pool.on('acquire', (client) => client.query("SET statement_timeout = '50 s'"));
  let id = 0;
  await until(async () => {
    await consumer.handle({ id: id++ });
    return seen === '50s';
  });
});
