// How long a program lives after relay() has stopped. A relay also stops without a broker.
'use strict';

const assert = require('node:assert/strict');
const { execFile } = require('node:child_process');
const { promisify } = require('node:util');
const { startRelay, testPool } = require('./drivers');

/** Returns the output of a program that gets SIGTERM, and that would never end by itself. */
async function outputOf({ t, database, consumer }, graceMs, setup) {
  const broker = await startRelay(t);
  broker.setUp(false);
  const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '-e', `
    import { setTimeout as sleep } from 'node:timers/promises';
    import { Relay, Runner } from 'idem-inbox';
    import { fromPool } from 'idem-inbox/pg';
    import { relay } from 'idem-inbox/rabbitmq';
    import pg from 'pg';
    const database = fromPool(new pg.Pool());
    const slowly = (text) => sleep(7000).then(() => console.log(text));
    setInterval(() => {}, 1000);
    ${setup}
    relay('amqp://127.0.0.1:${broker.port}', new Relay(database, '${consumer} web', { graceMs: ${graceMs} }));
    process.kill(process.pid, 'SIGTERM');`,
  ], {
    cwd: __dirname, env: { ...process.env, PGUSER: 'app', PGDATABASE: database },
    timeout: 120_000, killSignal: 'SIGKILL',
  });
  return stdout.trim();
}

testPool('a program with its own listener gets the grace period, and no more', async (world) => {
  assert.deepEqual(await Promise.all([
    outputOf(world, 600_000, "process.once('SIGTERM', () => slowly('answered').then(() => process.exit()));"),
    outputOf(world, 0, `
      const runner = new Runner(database, '${world.consumer}', (_, { send }) => send('email', ''), {
        graceMs: 600_000, effects: { email: () => { onEmail(); return slowly('mailed'); } },
      });
      let onEmail;
      await new Promise((resolve) => { onEmail = resolve; runner.handle({ id: 1 }); });
      process.once('SIGTERM', () => sleep(500).then(() => runner.stop()).then(() => process.exit()));`),
    outputOf(world, 0, "process.on('SIGTERM', () => console.log('hangs'));"),
    outputOf(world, 600_000, "console.log('has no listener');"),
  ]), ['answered', 'mailed', 'hangs', 'has no listener']);
});
