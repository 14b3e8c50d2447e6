// The runner's slots, its retry loop, its start and its shutdown, and outages of the database.
'use strict';

const assert = require('node:assert/strict');
const { RunnerStopped } = require('idem-inbox');
const { fromPool } = require('idem-inbox/pg');
const {
  ADAPTERS, DRIVERS, SERVER, deferred, never, newPool, nothing, startRelay, testDrivers, testPool,
  until,
} = require('./drivers');

const testEditions = (title, body) => testDrivers(title, body, DRIVERS.slice(0, 2));
const receiveMany = (count) =>
  `SELECT idem_receive('letter ' || n, $consumer, 'x') FROM generate_series(1, ${count}) n`;

/** A handler whose tries run until the test ends them. */
function manual() {
  const running = new Map();
  const handler = (_, { id }) => new Promise((resolve) => { running.set(id, resolve); });
  const count = (kind) => [...running.keys()].filter((id) => id.startsWith(kind)).length;
  function end(ids = [...running.keys()]) {
    for (const id of ids) {
      running.get(id)();
      running.delete(id);
    }
  }
  return { running, handler, count, end };
}

testEditions("a new consumer's first message holds up no other", async ({ runner, execute }) => {
  const { running, handler, end } = manual();
  await execute('CALL idem_unregister($consumer)');
  const consumer = runner(handler, { slots: 2 });
  const handled = Promise.all(['a', 'b'].map((id) => consumer.handle({ id })));
  await until(() => running.size === 2);
  end();
  await handled;
});

testEditions('letters get all idle slots, and half while deliveries wait', async (world) => {
  const { runner, execute, value } = world;
  const { running, handler, count, end } = manual();
  await execute(receiveMany(30));
  const consumer = runner(handler, { slots: 4 });
  await consumer.start();
  await until(() => count('letter') === 4);
  assert.equal(await value(`SELECT sum(failures)::int FROM idem_letter
    JOIN idem_consumer USING (consumer_id) WHERE name = $consumer`), 4, 'no more are taken');

  const handled = Promise.allSettled(
    Array.from({ length: 30 }, (_, n) => consumer.handle({ id: `fresh ${n}` })));
  for (let round = 0; round < 3; round++) {
    end();
    await until(() => running.size === 4);
    assert.deepEqual([count('letter'), count('fresh')], [2, 2]);
  }
  await consumer.stop();
  await handled;
});

testPool('a single slot serves both sides in turn', async ({ runner, execute }) => {
  const kinds = [];
  await execute(receiveMany(10));
  const consumer = runner((_, { id }) => kinds.push(id[0]), { slots: 1 });
  await Promise.all(Array.from({ length: 4 }, (_, n) => consumer.handle({ id: `fresh ${n}` })));
  assert.match(kinds.join(''), /^l?flflflf/);
});

testPool('receive() does not wait for a slot', async ({ runner }) => {
  const { running, handler, end } = manual();
  const consumer = runner(handler, { slots: 1 });
  await consumer.receive({ id: 'a' });
  await until(() => running.has('a'));
  await consumer.receive({ id: 'a' });
  await consumer.receive({ id: 'b' });
  end();
  await until(() => running.has('b'));
});

testEditions('letters whose process died run one at a time', async (world) => {
  const { runner, execute, logged } = world;
  const { running, handler, count, end } = manual();
  await execute(receiveMany(3));
  await execute('SELECT idem_retry_take($consumer)');
  await execute("SELECT idem_age('11 min')");
  const consumer = runner(handler);
  const started = Date.now();
  await consumer.start();
  for (let round = 0; round < 3; round++) {
    await until(() => count('letter') > 0);
    assert.ok(Date.now() - started >= 3000, 'redeliveries get a head start');
    // This takes another look at what is due.
    await consumer.receive({ id: `fresh ${round}` });
    await until(() => running.has(`fresh ${round}`));
    assert.equal(count('letter'), 1);
    end();
  }
  assert.match(logged[0], /may have killed a process/);
});

testPool('a shutdown lets handlers finish, and starts no more', async ({ runner }) => {
  const { running, handler, end } = manual();
  const consumer = runner(handler, { slots: 1, graceMs: 600_000 });
  const [finishes, waits] = ['finishes', 'waits'].map((id) => consumer.handle({ id }));
  await until(() => running.has('finishes'));
  const stopped = consumer.stop();
  await assert.rejects(waits, RunnerStopped);
  await assert.rejects(consumer.handle({ id: 'late' }), RunnerStopped);
  end();
  await Promise.all([finishes, stopped]);
});

testDrivers('a try that outlasts the grace period is cut off, and is no crash', async (world) => {
  const { runner, execute, value } = world;
  const { running, handler } = manual();
  await execute(receiveMany(1));
  const consumer = runner(handler, { graceMs: 10 });
  const refused = assert.rejects(consumer.handle({ id: 'hangs' }), RunnerStopped);
  await until(() => running.size === 2);
  await Promise.all([consumer.stop(), refused]);
  const { rows } = await execute('SELECT message_id, was_reported FROM idem_retry_take($consumer)');
  assert.deepEqual(rows, [['letter 1', true]]);
  assert.equal(await value("SELECT idem_claim('hangs', $consumer)"), 'claimed');
});

for (const [name, makeAdapter] of Object.entries(ADAPTERS)) {
  testPool(`${name}: deliveries wait while the database is away`, async (world) => {
    const { t, database, runner, execute, effects, logged } = world;
    const { port, setUp } = await startRelay(t, SERVER);
    const adapter = makeAdapter(newPool(database, { host: '127.0.0.1', port }));
    await execute("SELECT idem_set_schedule($consumer, first => '1 ms')");
    const cut = deferred();
    const consumer = runner(async (tx, { id, tryNumber }) => {
      if (id === 'a' && tryNumber === 1) cut.resolve(setUp(false));
      await adapter.query(tx, 'INSERT INTO effect VALUES ($1)', [id]);
    }, {}, adapter);
    const first = consumer.handle({ id: 'a' });
    await cut.promise;
    const others = [consumer.handle({ id: 'b' }), consumer.handle({ id: 'c', redelivered: true })];
    await assert.rejects(consumer.receive({ id: 'webhook' }));
    await until(() => /waiting for the database/.test(logged.join()));
    setUp(true);
    await Promise.all([first, ...others]);
    await until(async () => (await effects()).length === 3);
    assert.deepEqual(await effects(), [...'abc']);
  });
}

testEditions('start() waits until a claim would work, and leaves no trace', async (world) => {
  const { consumer, database, runner, execute, value, logged } = world;
  const role = `"${consumer}"`;
  const autoRegister = (state) => database === 'extension'
    ? `ALTER ROLE ${role} SET idem_inbox.auto_register = ${state}`
    : `UPDATE idem_setting SET auto_register = '${state}'`;
  await execute('CALL idem_unregister($consumer)');
  await execute(`CREATE ROLE ${role} LOGIN; ${autoRegister('off')};
    ALTER ROLE ${role} SET default_transaction_read_only = on`);
  const adapter = fromPool(newPool(database, { user: consumer, maxUses: 1 }));
  const started = runner(nothing, {}, adapter).start();
  for (const [cause, remedy] of [
    [/permission denied .*idem_grant/, "SELECT idem_grant($consumer, 'consumer')"],
    [/read-only/, `ALTER ROLE ${role} RESET default_transaction_read_only`],
    [/is not registered/,
      `SELECT idem_register($consumer, owner => 'postgres'); ${autoRegister('on')}`],
    [/permission denied for consumer/, 'SELECT idem_register($consumer, owner => $consumer)'],
  ]) {
    await until(() => cause.test(logged.at(-1)));
    await execute(remedy);
  }
  await started;
  const counters = ['idem_failing', '(SELECT * FROM idem_stats WHERE rolled_back + duplicate > 0)'];
  for (const rows of ['idem_inbox', ...database === 'extension' ? counters : []]) {
    assert.equal(await value(`SELECT count(*)::int FROM ${rows} r WHERE consumer = $consumer`), 0);
  }

  const away = runner(never, {}, fromPool(newPool('missing')));
  await Promise.all([assert.rejects(away.start(), RunnerStopped), away.stop()]);
});
