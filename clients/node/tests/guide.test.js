// Runs the examples of docs/guides/node.md that need no broker. Their comments say what they print.
'use strict';

const assert = require('node:assert/strict');
const { execFile } = require('node:child_process');
const { once } = require('node:events');
const { readFileSync } = require('node:fs');
const { createServer } = require('node:net');
const { test } = require('node:test');
const { promisify } = require('node:util');
const { newPool, until } = require('./drivers');
const { DATABASES } = require('./servers');

const page = readFileSync(`${__dirname}/../../../docs/guides/node.md`, 'utf8');
const examples = [...page.matchAll(/^```js\n(.*?)^```/gms)].map(([, code]) => code);

async function freePort() {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address();
  await once(server.close(), 'close');
  return port;
}

test("the guide's examples run", async (t) => {
  const database = DATABASES.guide;
  const run = (code, env) => promisify(execFile)(process.execPath, ['--input-type=module', '-e', code],
    { cwd: __dirname, env: { ...process.env, PGUSER: 'app', PGDATABASE: database, ...env } });
  const scripts = examples.filter((code) => !/rabbitmq|createServer/.test(code));
  assert.equal(scripts.length, 5);
  for (const code of scripts) {
    assert.equal((await run(code)).stdout.trim(), /prints: (.*)/.exec(code)?.[1] ?? '');
  }

  const port = await freePort();
  const url = `http://127.0.0.1:${port}`;
  const server = run(examples.find((code) => code.includes('createServer')), { PORT: port });
  t.after(() => server.child.kill('SIGKILL'));
  await until(() => fetch(`${url}/ready`).then(({ ok }) => ok, () => false));
  const { status } = await fetch(url, { method: 'POST', headers: { 'webhook-id': '1' }, body: 'Kim' });
  assert.equal(status, 202);
  const pool = newPool(database);
  await until(async () => (await pool.query("SELECT FROM reservation WHERE title = 'Kim'")).rowCount);
  server.child.kill('SIGTERM');
  assert.match((await server).stderr, /consumer 'webhooks': started/);
});
