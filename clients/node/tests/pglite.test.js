// The package on PGlite, loaded as an ES module.
'use strict';

const assert = require('node:assert/strict');
const { test } = require('node:test');

test('a handler can be tested without a server', async (t) => {
  const { Inbox, InvalidMessage, Runner, install } = await import('idem-inbox');
  const { createTestDatabase, fromPGlite } = await import('idem-inbox/pglite');
  assert.equal(InvalidMessage, require('idem-inbox').InvalidMessage);

  const db = await createTestDatabase();
  t.after(() => db.close());
  const rows = async (text) => (await db.query(text, [], { rowMode: 'array' })).rows.flat();
  await db.exec('CREATE TABLE reservation (copies int CHECK (copies > 0))');
  const published = [];
  const inbox = new Inbox(fromPGlite(db), 'c', {
    pauseMs: 0, logger: { warn() {}, error() {} }, publish: ({ body }) => void published.push(`${body}`),
  });
  async function reserve(tx, message) {
    await tx.query('INSERT INTO reservation VALUES ($1)', [message.body]);
    await inbox.send(tx, message, 'out', message.body);
  }

  const results = await inbox.processBatch([
    { id: Buffer.from('a'), body: '1' }, { id: 'a', body: '1' }, { id: 'b', body: '0' },
    { id: 'a', body: '2' }, { stream: 's', position: 2n ** 62n, after: -1, body: '3' }], reserve);
  assert.deepEqual(results.map(({ verdict, outcome, error }) => `${verdict} ${outcome ?? error.code}`),
    ['ack claimed', 'ack duplicate', 'dead 23514', 'dead mismatch', 'ack claimed']);
  assert.deepEqual([await rows('TABLE reservation'), published], [[1, 3], ['1', '3']]);
  assert.deepEqual(await rows('SELECT payload FROM idem_attention ORDER BY 1'), ['0', '2']);
  assert.equal(await inbox.position('s'), 2n ** 62n);
  assert.equal((await inbox.act({ id: 'mail' }, () => {})).outcome, 'claimed');

  await db.exec('SELECT idem_reset()');
  assert.equal((await inbox.process({ id: 'a', body: '1' }, reserve)).outcome, 'claimed');

  // The first try hangs, and the retry loop makes the second.
  let onRetried;
  const retried = new Promise((resolve) => { onRetried = resolve; });
  const runner = new Runner(fromPGlite(db), 'c', async (tx, { tryNumber, send }) => {
    await tx.query('INSERT INTO reservation VALUES ($1)', [Math.min(tryNumber, 2)]);
    await (tryNumber === 1 ? new Promise(() => {}) : send('out', 'x'));
  }, { timeLimitMs: 500, publish: onRetried, logger: { warn() {}, error() {} } });
  await db.exec("DELETE FROM reservation; SELECT idem_set_schedule('c', first => '1 ms')");
  await runner.handle({ id: 'hangs' });
  await retried;
  await runner.stop();
  assert.deepEqual(await rows('TABLE reservation'), [2]);

  await db.exec('BEGIN; SET search_path = public, pg_temp');
  await install(db, 'Other inbox é');
  assert.deepEqual(await rows('SHOW search_path'), ['public, pg_temp']);
  assert.deepEqual(await rows(`SELECT "Other inbox é".idem_seen('a', 'c'), idem_seen('a', 'c')`), [false, true]);

  const inboxes = () => rows("SELECT count(*)::int FROM pg_proc WHERE proname = 'idem_version'");
  await db.exec('CREATE SCHEMA empty; SET search_path = empty, public');
  await install(db);
  assert.deepEqual(await inboxes(), [2]);
  await db.exec('SET search_path = empty; SAVEPOINT s');
  await assert.rejects(install(db), /several inboxes/);
  await db.exec('ROLLBACK TO s; DROP SCHEMA public CASCADE');
  await install(db);
  assert.deepEqual(await inboxes(), [1]);
});

test('an inbox that is too old, missing or ambiguous is refused', async (t) => {
  const { Inbox, Runner, install } = require('idem-inbox');
  const { createTestDatabase, fromPGlite, send } = require('idem-inbox/pglite');
  const db = await createTestDatabase();
  t.after(() => db.close());
  await db.exec("CREATE OR REPLACE FUNCTION idem_version() RETURNS text RETURN '1.9.0'");
  const inbox = new Inbox(fromPGlite(db), 'c', { publish: assert.fail });
  const start = (options) => new Runner(fromPGlite(db), 'c', assert.fail, options).start();
  for (const call of [
    start, () => inbox.process({ id: 'a' }, assert.fail), () => inbox.act({ id: 'a' }, assert.fail),
    () => inbox.runDue(assert.fail), () => inbox.sweep(), () => db.transaction((tx) => send(tx, 'c', 'out', '')),
  ]) {
    await assert.rejects(call, /^UsageError: .*version 1\.9, .*3\.0 or later\. Run install\(\)/);
  }
  await install(db);
  assert.equal((await inbox.process({ id: 'a' }, () => {})).outcome, 'claimed');

  await assert.rejects(start({ schema: 'other' }), /^UsageError: the schema "other" has no inbox/);
  await install(db, 'other');
  await db.exec('SET search_path = pg_catalog');
  await assert.rejects(start(), /^UsageError: .*other, public\. Set the option schema/);
});

test('a missing grant is logged with its remedy', async (t) => {
  const { Inbox } = require('idem-inbox');
  const { createTestDatabase, fromPGlite } = require('idem-inbox/pglite');
  const db = await createTestDatabase();
  t.after(() => db.close());
  await db.exec('CREATE ROLE app; SET ROLE app');
  const logged = [];
  const logger = { warn: (text) => logged.push(text), error: assert.fail };
  await new Inbox(fromPGlite(db), 'c', { logger, pauseMs: 0 }).process({ id: 'a' }, assert.fail);
  assert.match(logged.pop(), /permission denied.*idem_grant.*idem_claim\(\)/);
});

test('a relay performs the effect that a request has sent', async (t) => {
  const { Relay } = await import('idem-inbox');
  const { createTestDatabase, fromPGlite, send } = await import('idem-inbox/pglite');
  const db = await createTestDatabase();
  t.after(() => db.close());
  await assert.rejects(send(db, 'web', 'email', 'x'), /an open transaction/);
  const id = await db.transaction((tx) => send(tx, 'web', 'email', 'x'));
  let email;
  const mailed = new Promise((resolve) => { email = resolve; });
  const relay = new Relay(fromPGlite(db), 'web', { effects: { email }, graceMs: 600_000 });
  await relay.start();
  const { idempotencyKey } = await mailed;
  await relay.stop();
  assert.deepEqual([idempotencyKey, (await db.query('TABLE idem_outbox')).rows], [id, []]);
});

test('two databases can have different handlers under one consumer', async (t) => {
  const { Runner } = await import('idem-inbox');
  const { createTestDatabase, fromPGlite } = await import('idem-inbox/pglite');
  const [first, second] = [await createTestDatabase(), await createTestDatabase()];
  const handlers = { pay() {}, refund() {} };
  const [payments, elsewhere, rival] = [[first, 'pay'], [second, 'refund'], [first, 'refund']].map(
    ([db, name]) => new Runner(fromPGlite(db), 'c', handlers[name].bind(handlers)));
  t.after(async () => {
    for (const runner of [payments, elsewhere, rival]) await runner.stop();
    for (const db of [first, second]) await db.close();
  });
  await payments.start();
  await elsewhere.start();
  await assert.rejects(rival.start(), /its own consumer/);
});
