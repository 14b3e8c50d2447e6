// Runs the examples of docs/packages/node.md that need no broker. Their comments say what they print.
'use strict';

const assert = require('node:assert/strict');
const { execFile } = require('node:child_process');
const { once } = require('node:events');
const { createServer } = require('node:http');
const { json } = require('node:stream/consumers');
const { test } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');
const { promisify } = require('node:util');
const { Pool } = require('pg');
const { until } = require('./drivers');
const { example } = require('./manual');
const { DATABASES } = require('./servers');

const GUIDE = 'docs/packages/node.md';

const SENDS_TWO_EMAILS = `
  import { Runner } from 'idem-inbox';
  import { fromPool } from 'idem-inbox/pg';
  import pg from 'pg';

  const pool = new pg.Pool();
  await pool.query("SELECT inbox.idem_set_schedule('orders', '200 ms')");
  const runner = new Runner(fromPool(pool), 'orders',
    (_, message) => message.send('email', JSON.stringify({ to: message.id })), { effects: { email } });
  await runner.start();
  for (const id of ['ada', 'nobody']) await runner.handle({ id, body: '' });
  while ((await pool.query('SELECT pg_sleep(0.05) FROM inbox.idem_outbox WHERE parked IS NULL')).rowCount);
  console.log((await pool.query('SELECT message_id, state FROM inbox.idem_attention')).rows);
  await runner.stop();
  await pool.end();`;

/** In place of the broker, this delivers the bodies, which are in Latin-1, and prints what became of them. */
const delivers = (bodies) => `
  import { Runner } from 'idem-inbox';
  import { fromPool } from 'idem-inbox/pg';
  import pg from 'pg';

  async function consume(url, name, handler, options) {
    const pool = new pg.Pool();
    const runner = new Runner(fromPool(pool), name, handler, { ...options, publish() {} });
    await runner.start();
    for (const [id, body] of ${JSON.stringify(bodies)}.entries()) await runner.handle({ id, body: Buffer.from(body, 'latin1') });
    await runner.stop();
    const { rows } = await pool.query('SELECT title FROM reservation UNION ALL SELECT state FROM inbox.idem_attention');
    console.log(rows.map(({ title }) => title).join());
    await pool.end();
  }
`;

const RESERVES_TITLE = `
  await consume('', 'orders', (tx, message) => tx.query('INSERT INTO reservation VALUES ($1)', [titleOf(message)]));`;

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
  for (const name of ['migration', 'any-source', 'test']) {
    const code = example(GUIDE, name);
    assert.equal((await run(code)).stdout.trim(), /prints: (.*)/.exec(code)?.[1] ?? '');
  }

  const pool = new Pool({ database, user: 'app', options: '-c search_path=public,inbox', allowExitOnIdle: true });
  const runAfresh = async (code, env) => {
    await pool.query('SELECT idem_reset(); TRUNCATE reservation');
    return (await run(code, env)).stdout;
  };
  const firstConsumer = example(GUIDE, 'rabbitmq').replace(/^import .*/, '');
  assert.equal(await runAfresh(delivers(['Zo\xc3\xab', 'Zo\xeb', 'Zo\0']) + firstConsumer), 'Zoë,parked,parked\n');
  assert.equal(await runAfresh(delivers(['{"data": {"title": "Emma"}}', 'Emma', 'null', '{"data": {}}'])
    + example(GUIDE, 'parse') + RESERVES_TITLE), 'Emma,parked,parked,parked\n');

  const answers = { ada: [503, 200], nobody: [422] };
  const keys = { ada: [], nobody: [] };
  const provider = createServer(async (request, response) => {
    const { to } = await json(request);
    keys[to].push(request.headers['idempotency-key']);
    response.writeHead(answers[to].shift()).end();
  }).listen(0, '127.0.0.1').unref();
  await once(provider, 'listening');
  const mailer = await runAfresh(example(GUIDE, 'email') + SENDS_TWO_EMAILS, { MAIL_URL: `http://127.0.0.1:${provider.address().port}` });
  assert.equal(mailer, "[ { message_id: 'nobody', state: 'parked' } ]\n");
  assert.deepEqual(Object.values(keys).map((each) => [each.length, new Set(each).size]), [[2, 1], [1, 1]]);

  const port = await freePort();
  const url = `http://127.0.0.1:${port}`;
  const server = run(example(GUIDE, 'server'), { PORT: port });
  t.after(() => server.child.kill('SIGKILL'));
  await until(() => fetch(`${url}/ready`).then(({ ok }) => ok, () => false));
  const post = (id) => fetch(url, { method: 'POST', headers: { 'webhook-id': id }, body: id });

  // SIGTERM arrives while a handler and a request are waiting for locks. Both must finish.
  const hold = async (statement) => {
    const session = await pool.connect();
    t.after(() => session.release(true));
    await session.query(`BEGIN; ${statement}`);
    return {
      isWaitedFor: async () => (await pool.query(
        'SELECT FROM pg_stat_activity WHERE $1 = ANY (pg_blocking_pids(pid))', [session.processID])).rowCount,
      release: () => session.query('ROLLBACK'),
    };
  };
  const handler = await hold('LOCK TABLE reservation');
  assert.equal((await post('Kim')).status, 202);
  await until(handler.isWaitedFor);
  const request = await hold("SELECT idem_claim('Emma', 'webhooks')");
  const answer = post('Emma');
  await until(request.isWaitedFor);
  server.child.kill('SIGTERM');
  await until(() => fetch(`${url}/ready`).then(() => false, () => true));
  await request.release();
  assert.equal((await answer).status, 202);
  assert.equal((await answer).headers.get('connection'), 'close');
  await sleep(500); // a process that does not wait for its handler has ended by now
  await handler.release();
  assert.match((await server).stderr, /consumer 'webhooks': started/);
  assert.equal((await pool.query("SELECT FROM reservation WHERE title = 'Kim'")).rowCount, 1);
});
