// Gives each test its own consumer, table, pool and log.
'use strict';

const assert = require('node:assert/strict');
const { randomBytes } = require('node:crypto');
const { test } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');
const { Inbox, Runner } = require('idem-inbox');
const { fromPool } = require('idem-inbox/pg');
const { Pool } = require('pg');

const TIMEOUT_MS = 1000 * (process.env.TIMEOUT ?? 120);

const nothing = () => undefined;
const throwing = (error) => () => { throw error; };

/** Returns the condition's first truthy result. */
async function until(condition) {
  const deadline = performance.now() + TIMEOUT_MS;
  for (;;) {
    const result = await condition();
    if (result) return result;
    assert.ok(performance.now() < deadline, `still waiting for ${condition}`);
    await sleep(20);
  }
}

async function createWorld(atEnd) {
  function newPool(options) {
    const created = new Pool(options);
    atEnd(() => created.end());
    return created;
  }

  const name = `c${randomBytes(8).toString('hex')}`;
  const pool = newPool();
  const adapter = fromPool(pool);
  const rows = async (text, ...values) => (await pool.query(text, values)).rows;
  const logged = [];
  const logAs = (level) => (text) => logged.push(`${level} ${text.split('\n')[0].replaceAll(name, 'c')}`);
  const logger = { warn: logAs('warn'), error: logAs('error') };
  await rows(`CREATE TABLE ${name} (id text)`);
  await rows('SELECT idem_register($1)', name);
  await rows("SELECT idem_set_schedule($1, first => '10 min')", name);

  return {
    name, pool, adapter, rows, logged, logger, newPool, atEnd,
    insert: (tx, { id }) => tx.query(`INSERT INTO ${name} VALUES ($1)`, [id]),
    inserted: async () => (await rows(`SELECT id FROM ${name} ORDER BY id`)).map(({ id }) => id),
    letters: () => rows('SELECT * FROM idem_dead_letters WHERE consumer = $1 ORDER BY message_id', name),
    inbox: (options, database = adapter) => new Inbox(database, name, { logger, pauseMs: 0, ...options }),
    runner(handler, options, database = adapter) {
      const created = new Runner(database, name, handler, Object.freeze({ logger, ...options }));
      atEnd(() => created.stop());
      return created;
    },
  };
}

function program(title, body) {
  test(title, { timeout: TIMEOUT_MS }, async (t) => {
    const cleanups = [];
    t.after(async () => {
      for (const cleanup of cleanups.reverse()) await cleanup();
    });
    await body(await createWorld((cleanup) => cleanups.push(cleanup)));
  });
}

module.exports = { nothing, program, throwing, until };
