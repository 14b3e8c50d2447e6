// A bundle is one file, which runs where the package's own files are missing.
'use strict';

const assert = require('node:assert/strict');
const { execFileSync } = require('node:child_process');
const { readFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { dirname, join } = require('node:path');
const { test } = require('node:test');
const { buildSync } = require('esbuild');
const inbox = require('idem-inbox');
const { example } = require('./manual');

function bundle(contents, options) {
  return buildSync({
    stdin: { contents, resolveDir: __dirname }, bundle: true, platform: 'node', write: false, logLevel: 'error',
    ...options,
  }).outputFiles[0].text;
}

const run = (input, flags = []) =>
  execFileSync(process.execPath, flags, { input, cwd: tmpdir(), encoding: 'utf8', maxBuffer: 2 ** 24 });

for (const load of ["import { install } from 'idem-inbox'", "const { install } = require('idem-inbox')"]) {
  test(`a bundle installs after ${load}`, () => {
    const sent = run(bundle(`${load}; install({ query: (text) => process.stdout.write(text) }, 'inbox');`));
    assert.equal(sent, inbox.installSql('inbox'));
  });
}

test("a bundle that is an ES module installs with the guide's banner", () => {
  const text = bundle(
    "import { install } from 'idem-inbox'; await install({ query: (text) => process.stdout.write(text) }, 'inbox');",
    { format: 'esm', banner: { js: example('docs/packages/node.md', 'banner') } });
  assert.equal(run(text, ['--input-type=module']), inbox.installSql('inbox'));
});

test('a bundle that does not install has no SQL script', () => {
  const text = bundle(`
    import { Inbox, InvalidMessage, Relay, Runner } from 'idem-inbox';
    import { fromPool } from 'idem-inbox/pg';
    import { consume } from 'idem-inbox/rabbitmq';
    console.log([Inbox, InvalidMessage, Relay, Runner, fromPool, consume].every((each) => each.call));`);
  assert.equal(run(text), 'true\n');
  assert.ok(!text.includes('CREATE TABLE'));
});

test('import offers all that require does', async () => {
  assert.deepEqual({ ...await import('idem-inbox') }, { ...inbox });
});

test('the package still has the SQL as files', () => {
  const read = (name) => readFileSync(join(dirname(require.resolve('idem-inbox')), name), 'utf8');
  assert.equal(inbox.installSql(), read('prelude.sql').trimEnd()
    .replace('@target@', 'NULL').replace('@script@', () => read('idem_inbox.sql')));
});
