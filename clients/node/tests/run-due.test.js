// A runner that does not poll, beyond what clients/tests/contract covers.
'use strict';

const assert = require('node:assert/strict');
const { execFile } = require('node:child_process');
const { setTimeout: sleep } = require('node:timers/promises');
const { promisify } = require('node:util');
const { UsageError } = require('idem-inbox');
const { nothing, testDrivers, testPool, until } = require('./drivers');

const AMPLE_MS = 600_000;
const RECORDING_MS = 3000;

/** Awaits the hook before each statement. */
function withHook(adapter, hook) {
  async function query(tx, text, values) {
    await hook(text);
    return adapter.query(tx, text, values);
  }
  return { ...adapter, query };
}

testPool('a letter whose take has used up the time stays due, and is no crash suspect', async (world) => {
  const tries = [];
  let hasTaken = false;
  const slowly = withHook(world.adapter, async (text) => {
    if (hasTaken || !text.includes('idem_retry_take(')) return;
    hasTaken = true;
    await sleep(1600);
  });
  const runner = world.runner((_, { id }) => tries.push(id), { polling: false }, slowly);
  await runner.receive({ id: 'a' });
  await until(async () => {
    assert.equal(await runner.runDue(60_000 + RECORDING_MS + 500), false);
    return hasTaken;
  });
  assert.deepEqual(tries, []);
  assert.equal(await runner.runDue(AMPLE_MS), true);
  assert.deepEqual([tries, world.logged], [['a'], []]);
});

testPool('what an outage kept from being recorded waits for the next call', async (world) => {
  let [isAway, statements, published] = [false, 0, 0];
  const failing = withHook(world.adapter, () => {
    statements++;
    if (isAway) throw new Error('away');
  });
  const publish = () => { isAway = ++published === 1; };
  const runner = world.runner(nothing, { polling: false, publish, timeLimitMs: 2000, publishTimeoutMs: 100 }, failing);
  await world.execute("SELECT idem_enqueue_text($consumer, 'out', '')");
  let result;
  await until(async () => { // a busy machine can miss the time for publishing
    result = await runner.runDue(2200 + RECORDING_MS).catch(String);
    return published > 0;
  });
  assert.match(result, /the database is unavailable/);
  await sleep(500); // for a round that had begun
  const before = statements;
  await sleep(1500);
  assert.equal(statements, before);
  isAway = false;
  assert.deepEqual([await runner.runDue(AMPLE_MS), published], [true, 1]);
});

testPool('after a refusal, the next call tries to start again', async ({ adapter, runner }) => {
  let isInstalled = false;
  const query = (tx, text, values) =>
    adapter.query(tx, isInstalled ? text : text.replace("'idem_version'", "''"), values);
  const frozen = runner(nothing, { polling: false }, { ...adapter, query });
  await assert.rejects(frozen.receive({ id: 'a' }), UsageError);
  assert.match(frozen.status().detail, /has no inbox/);
  isInstalled = true;
  await frozen.receive({ id: 'a' });
  assert.equal(frozen.status().state, 'ready');
});

testPool('nothing keeps the process alive between calls', async ({ consumer, database }) => {
  const program = `
    const { Runner } = require('idem-inbox');
    const pool = new (require('pg').Pool)({ database: '${database}', user: 'app', allowExitOnIdle: true });
    const runner = new Runner(require('idem-inbox/pg').fromPool(pool), '${consumer}',
      (_, { send }) => send('out', '', {}, { orderingKey: 'k' }),
      { polling: false, publish: () => console.log('published'), logger: { warn() {}, error() {} } });
    runner.receive({ id: 'a' }).then(() => runner.runDue(${AMPLE_MS})).then(console.log);`;
  const { stdout } = await promisify(execFile)(process.execPath, ['-e', program], { cwd: __dirname, timeout: 120_000 });
  assert.equal(stdout, 'published\ntrue\n');
});

testDrivers("receive() compares no bodies with the fingerprint 'none'", async ({ runner, listed }) => {
  for (const [fingerprint, mismatches] of [['none', []], ['bytes', ['bytes']]]) {
    const frozen = runner(nothing, { polling: false, fingerprint });
    for (const body of ['first', 'second']) await frozen.receive({ id: fingerprint, body });
    assert.deepEqual(Object.keys(await listed()), mismatches);
  }
});
