// The entry points and the type declarations.
'use strict';

const assert = require('node:assert/strict');
const { spawnSync } = require('node:child_process');
const { copyFileSync, mkdtempSync, rmSync } = require('node:fs');
const { join } = require('node:path');
const { test } = require('node:test');

const EXPORTS = {
  'idem-inbox': ['Inbox', 'Runner', 'install', 'installSql',
    'InvalidMessage', 'RetryLater', 'RunnerStopped', 'UnstorableMessage', 'UsageError'],
  'idem-inbox/drizzle': ['fromDrizzle'],
  'idem-inbox/kysely': ['fromKysely'],
  'idem-inbox/pg': ['fromPool'],
  'idem-inbox/pglite': ['fromPGlite', 'createTestDatabase'],
  'idem-inbox/prisma': ['fromPrisma'],
  'idem-inbox/rabbitmq': ['consume'],
};

function run(command, ...args) {
  const { status, stdout, stderr } = spawnSync(command, args, { cwd: __dirname, encoding: 'utf8' });
  assert.equal(status, 0, stdout + stderr);
  return stdout;
}

for (const [path, names] of Object.entries(EXPORTS)) {
  test(`${path} has the same exports for import and require`, async () => {
    const imported = await import(path);
    for (const name of names) {
      assert.equal(typeof imported[name], 'function', name);
      assert.equal(imported[name], require(path)[name]);
    }
  });

  test(`${path} loads alone, and without the libraries of other modules`, () => {
    const loaded = run('node', '-p', `require('${path}'); Object.keys(require.cache).join()`);
    assert.doesNotMatch(loaded, /node_modules\/(pg|kysely|drizzle-orm|@prisma)\//);
    assert.equal(loaded.includes('/amqplib/'), path.endsWith('rabbitmq'));
    assert.equal(loaded.includes('/@electric-sql/'), path.endsWith('pglite'));
  });
}

test('a runner leaves standard output to the program, and lets it end', () => {
  assert.equal(run('node', '--input-type=module', '-e', `
    import { Runner } from 'idem-inbox';
    import { fromPool } from 'idem-inbox/pg';
    import pg from 'pg';

    const pool = new pg.Pool({ allowExitOnIdle: true });
    const runner = new Runner(fromPool(pool), 'filter', (_, { body }) => console.log(body), {
      timeLimitMs: 2 ** 31 - 1,
    });
    await runner.handle({ id: crypto.randomUUID(), body: 'Dune' });
    await runner.stop();`), 'Dune\n');
});

test('TypeScript compiles, as an ES module and as CommonJS', (t) => {
  const directory = mkdtempSync(join(__dirname, 'tmp_'));
  t.after(() => rmSync(directory, { recursive: true }));
  const copy = join(directory, 'types.cts');
  copyFileSync(join(__dirname, 'types.mts'), copy);
  run(join(require.resolve('typescript/package.json'), '../../.bin/tsc'), '--strict', '--skipLibCheck',
    '--noEmit', '--module', 'node16', '--target', 'es2022', '--types', 'node', 'types.mts', copy);
});
