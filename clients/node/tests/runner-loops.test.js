// The runner's start, beyond what clients/tests/contract covers.
'use strict';

const assert = require('node:assert/strict');
const { RunnerStopped } = require('idem-inbox');
const { fromPool } = require('idem-inbox/pg');
const { DRIVERS, never, newPool, nothing, testDrivers, until } = require('./drivers');
const { SUPERUSER } = require('./servers');

const testEditions = (title, body) => testDrivers(title, body, DRIVERS.slice(0, 2));

testEditions('start() waits until a claim would work, and leaves no trace', async (world) => {
  const { consumer, edition, database, runner, execute, value, logged } = world;
  const role = `"${consumer}"`;
  const autoRegister = (state) => edition === 'extension'
    ? `ALTER ROLE ${role} SET idem_inbox.auto_register = ${state}`
    : `UPDATE idem_setting SET auto_register = '${state}'`;
  await execute('CALL idem_unregister($consumer)');
  await execute(`CREATE ROLE ${role} LOGIN; ${autoRegister('off')};
    ALTER ROLE ${role} SET default_transaction_read_only = on`);
  const adapter = fromPool(newPool(database, { user: consumer, maxUses: 1 }));
  const started = runner(nothing, {}, adapter).start();
  for (const [cause, remedy] of [
    [/permission denied\. Call idem_grant/, "SELECT idem_grant($consumer, 'consumer')"],
    [/read-only/, `ALTER ROLE ${role} RESET default_transaction_read_only`],
    [/is not registered/,
      `SELECT idem_register($consumer, owner => '${SUPERUSER}'); ${autoRegister('on')}`],
    [/permission denied for consumer/, 'SELECT idem_register($consumer, owner => $consumer)'],
  ]) {
    await until(() => cause.test(logged.at(-1)));
    await execute(remedy);
  }
  await started;
  const counters = ['idem_failing', '(SELECT * FROM idem_stats WHERE rolled_back + duplicate > 0)'];
  for (const rows of ['idem_inbox', ...edition === 'extension' ? counters : []]) {
    assert.equal(await value(`SELECT count(*)::int FROM ${rows} r WHERE consumer = $consumer`), 0);
  }

  const away = runner(never, {}, fromPool(newPool('missing')));
  await Promise.all([assert.rejects(away.start(), RunnerStopped), away.stop()]);
});
