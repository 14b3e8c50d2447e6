// The package runs the shared prelude, whose cases are in python/test_install.py.
'use strict';

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { install } = require('idem-inbox');
const { Pool } = require('pg');

test('replicas install together, and leave a newer inbox alone', async (t) => {
  const server = new Pool({ database: 'postgres' });
  await server.query('CREATE DATABASE replicas');
  const pool = new Pool({
    database: 'replicas', options: '-c default_transaction_isolation=serializable',
  });
  t.after(async () => {
    await pool.end();
    await server.query('DROP DATABASE replicas');
    await server.end();
  });
  const value = async (sql) => (await pool.query(`SELECT ${sql} AS value`)).rows[0].value;

  await Promise.all([1, 2, 3].map(() => install(pool, 'inbox')));
  assert.equal(await value("inbox.idem_claim('a', 'c') || ' ' || inbox.idem_complete()"), 'claimed true');

  await pool.query("CREATE OR REPLACE FUNCTION inbox.idem_version() RETURNS text RETURN '99.0.0'");
  await install(pool);
  assert.equal(await value('inbox.idem_version()'), '99.0.0');
});

test("the installer's warnings reach the process, from a pool or a client", async (t) => {
  const server = new Pool({ database: 'postgres' });
  await server.query('CREATE DATABASE two_inboxes');
  const pool = new Pool({ database: 'two_inboxes' });
  const client = await pool.connect();
  t.after(async () => {
    client.release();
    await pool.end();
    await server.query('DROP DATABASE two_inboxes');
    await server.end();
  });
  const { mock } = t.mock.method(process, 'emitWarning', () => {});

  await install(pool, 'inbox');
  assert.equal(mock.callCount(), 0);
  await pool.query('DROP SCHEMA inbox CASCADE; CREATE EXTENSION idem_inbox');
  for (const database of [pool, client]) {
    mock.resetCalls();
    await install(database, 'inbox');
    assert.equal(mock.callCount(), 1);
    assert.match(mock.calls[0].arguments[0], /installing a second/);
    assert.equal(database.listenerCount('notice') + database.listenerCount('acquire'), 0);
    await pool.query('DROP SCHEMA inbox CASCADE');
  }
});
