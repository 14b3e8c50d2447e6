// Transactions that a pool's last borrower has left open, under an adapter that hides its connections.
'use strict';

const assert = require('node:assert/strict');
const { UsageError } = require('idem-inbox');
const { newPool, nothing, ownAdapter, testPool } = require('./drivers');

const ABANDONED = "INSERT INTO effect VALUES ('abandoned')";
const record = (tx, { id }) => tx.query('INSERT INTO effect VALUES ($1)', [id]);

async function leave(pool, statement) {
  const client = await pool.connect();
  await client.query(`BEGIN; ${statement}`);
  client.release();
}

/** Each takes one message by that id. */
function callsOf(world, adapter, handler = record) {
  const inbox = world.inbox({}, adapter);
  const runner = world.runner(handler, { polling: false, slots: 1 }, adapter);
  return {
    handle: (id) => runner.handle({ id }),
    process: (id) => inbox.process({ id }, handler),
    batch: (id) => inbox.processBatch([{ id }, { id }], handler),
    position: (id) => inbox.process({ id, stream: id, position: 0, after: null }, handler),
    act: (id) => inbox.act({ id }, nothing, { onDone: handler }),
    async retry(id) {
      await world.execute("SELECT idem_receive($1::text, $consumer, 'x')", [id]);
      await inbox.retryDue(handler);
    },
  };
}

testPool('no transaction commits a leftover, even if that began during the wait for the pool', async (world) => {
  const pool = newPool(world.database, { max: 1 });
  const adapter = ownAdapter(pool);
  let isLeaving = false;
  const calls = callsOf(world, {
    ...adapter,
    // Each transaction meets one, and its repetition does not.
    async transaction(work) {
      isLeaving = !isLeaving;
      if (isLeaving) await leave(pool, ABANDONED);
      return adapter.transaction(work);
    },
  });
  for (const [name, call] of Object.entries(calls)) await call(name);
  assert.deepEqual([await world.effects(), world.logged], [Object.keys(calls).sort(), []]);
});

testPool("nor does an adapter's own repetition of the work", async (world) => {
  const pool = newPool(world.database, { max: 1 });
  const adapter = ownAdapter(pool);
  let hasConflict = false;
  const calls = callsOf(world, {
    ...adapter,
    async transaction(work) {
      if (hasConflict) {
        hasConflict = false;
        await assert.rejects(adapter.transaction((tx) => work(tx).then(() => tx.query('SELECT 1 / 0'))));
        await leave(pool, ABANDONED);
      }
      return adapter.transaction(work);
    },
  });
  for (const name of ['handle', 'process']) {
    await calls[name](`first ${name}`);
    hasConflict = true;
    await calls[name](name);
  }
  assert.deepEqual(await world.effects(), ['first handle', 'first process', 'handle', 'process']);
});

testPool('no handler runs in a leftover that has written nothing', async (world) => {
  const pool = newPool(world.database, { max: 1 });
  const calls = callsOf(world, ownAdapter(pool),
    (tx) => tx.query("INSERT INTO effect VALUES ('tenant:' || coalesce(current_setting('app.tenant', true), ''))"));
  await calls.handle('first');
  for (const name of ['handle', 'process']) {
    await leave(pool, "SET LOCAL app.tenant = 'other'; SELECT pg_sleep(1)");
    await calls[name](name);
  }
  assert.deepEqual(await world.effects(), Array(3).fill('tenant:'));
});

testPool('an adapter may write before the work, and then costs no further transactions', async (world) => {
  const adapter = ownAdapter(newPool(world.database));
  let transactions = 0;
  const inbox = world.inbox({}, {
    ...adapter,
    transaction: (work) => adapter.transaction(async (tx) => {
      transactions++;
      await tx.query('SELECT pg_current_xact_id()');
      return work(tx);
    }),
  });
  await inbox.process({ id: 'a' }, record);
  transactions = 0;
  await inbox.process({ id: 'b' }, record);
  assert.deepEqual([await world.effects(), transactions], [['a', 'b'], 2]);
});

testPool('looking for leftovers costs a message no round trip', async (world) => {
  let roundTrips = 0;
  const pool = newPool(world.database, { max: 1 })
    .on('connect', ({ connection }) => connection.on('readyForQuery', () => roundTrips++));
  const calls = callsOf(world, ownAdapter(pool));
  const counts = {};
  for (const name of ['handle', 'process']) {
    await calls[name](`first ${name}`);
    roundTrips = 0;
    await calls[name](name);
    counts[name] = roundTrips;
  }
  // BEGIN, the runner's limits, the claim, the handler, its check and COMMIT; then three to confirm that.
  assert.deepEqual(counts, { handle: 9, process: 8 });
});

testPool("under an adapter that makes savepoints, only tryOnce() runs inside a test's transaction", async (world) => {
  const pool = newPool(world.database, { max: 1, idleTimeoutMillis: 0 });
  await leave(pool, 'SELECT pg_sleep(1)');
  const adapter = {
    async transaction(work) {
      await pool.query('SAVEPOINT test');
      return work(pool).catch((error) => pool.query('ROLLBACK TO test').then(() => { throw error; }));
    },
    query: (tx, text, values) => tx.query(text, values),
  };
  assert.equal((await world.runner(record, {}, adapter).tryOnce({ id: 'a' })).outcome, 'claimed');
  await assert.rejects(world.inbox({}, adapter).process({ id: 'b' }, record), UsageError);
});
