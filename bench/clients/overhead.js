// overhead.js ROUNDS MESSAGES: prints a table row for node-postgres.
'use strict';

const assert = require('node:assert/strict');
const { randomUUID } = require('node:crypto');
const { Inbox } = require('idem-inbox');
const { fromPool } = require('idem-inbox/pg');
const { Pool } = require('pg');
const { alternate, rateOf } = require('./rounds');

const [ROUNDS, MESSAGES] = process.argv.slice(2).map(Number);
const BODY = Buffer.from('{"order_id": 1042, "title": "Dune", "copies": 2}');
const CLAIM = 'SELECT idem_claim($1::text, $2::text, idem_fingerprint($3::bytea), $4::interval)::text AS value';
const WORK = 'INSERT INTO effect VALUES ($1)';

const pool = new Pool({ max: 1 });
const inbox = new Inbox(fromPool(pool), 'bench');

/** @param {string} id */
async function packaged(id) {
  const result = await inbox.process({ id, body: BODY }, (tx, { body }) => tx.query(WORK, [body]));
  assert.equal(result.outcome, 'claimed');
}

/** @param {string} id */
async function bare(id) {
  const client = await pool.connect();
  await client.query('BEGIN');
  assert.equal((await client.query(CLAIM, [id, 'bench', BODY, null])).rows[0].value, 'claimed');
  await client.query(WORK, [BODY]);
  assert.equal((await client.query('SELECT idem_finish() AS value')).rows[0].value, 1);
  await client.query('COMMIT');
  client.release();
}

/** @param {(id: string) => Promise<void>} side */
function measure(side) {
  const ids = Array.from({ length: MESSAGES }, () => randomUUID());
  return rateOf(MESSAGES, async () => {
    for (const id of ids) await side(id);
  });
}

async function main() {
  const cells = await alternate(ROUNDS, () => measure(packaged), () => measure(bare));
  console.log(`| node-postgres | ${cells.join(' | ')} |`);
  await pool.end();
}

main();
