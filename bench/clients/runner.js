// runner.js ROUNDS MESSAGES: prints the table rows of runner_node.sh. Needs --expose-gc.
'use strict';

const assert = require('node:assert/strict');
const { randomUUID } = require('node:crypto');
const { Runner } = require('idem-inbox');
const { fromPool } = require('idem-inbox/pg');
const { Pool } = require('pg');
const { alternate, rateOf } = require('./rounds');

const [ROUNDS, MESSAGES] = process.argv.slice(2).map(Number);
const SLOTS = 10;
const BODY = Buffer.from('{"order_id": 1042, "title": "Dune", "copies": 2}');
const BOOKS = 10_000;
const WORK = 'UPDATE stock SET copies = copies - 1 WHERE book = $1';
const CLAIM = "INSERT INTO plain_inbox VALUES ($1, 'bench') ON CONFLICT DO NOTHING";
const PARK = `SELECT count(idem_fail(gen_random_uuid(), 'letters', 'failed', $1, retry => false))
  FROM generate_series(1, $2)`;
const logger = { warn: assert.fail, error: assert.fail };

const pool = new Pool({ max: SLOTS + 1 });
let roundTrips = 0;
pool.on('connect', ({ connection }) => connection.on('readyForQuery', () => roundTrips++));

let orders = 0;
/** @param {import('pg').PoolClient} tx */
const handler = (tx) => tx.query(WORK, [orders++ % BOOKS]);
const runner = new Runner(fromPool(pool), 'bench', handler, { logger });

/** @param {string} id */
const packaged = (id) => runner.handle({ id, body: BODY });

/** @param {string} id */
async function bare(id) {
  const client = await pool.connect();
  await client.query('BEGIN');
  if ((await client.query(CLAIM, [id])).rowCount === 1) await handler(client);
  await client.query('COMMIT');
  client.release();
}

/**
 * Returns the rate at which a side takes new messages, ten at a time.
 * @param {(id: string) => Promise<void>} side
 */
function feed(side, messages = MESSAGES) {
  let left = messages;
  return rateOf(messages, () => Promise.all(Array.from({ length: SLOTS }, async () => {
    while (left-- > 0) await side(randomUUID());
  })));
}

/** Returns the rate at which a new runner processes replayed letters. */
async function drain() {
  await pool.query(PARK, [BODY, MESSAGES]);
  await pool.query("SELECT idem_replay('letters')");
  let left = MESSAGES;
  let onLast;
  const last = new Promise((resolve) => { onLast = resolve; });
  const draining = new Runner(fromPool(pool), 'letters', (tx) => {
    if (--left === 0) onLast();
    return handler(tx);
  }, { logger });
  await draining.start();
  return rateOf(MESSAGES, () => last.then(() => draining.stop()));
}

/**
 * The runner's figure includes its polling for letters.
 * @param {(id: string) => Promise<void>} side
 */
async function countRoundTrips(side) {
  roundTrips = 0;
  await feed(side, 5000);
  return roundTrips / 5000;
}

/** @param {number} messages */
async function megabytesAfter(messages) {
  await feed(packaged, messages);
  global.gc();
  const { heapUsed, external } = process.memoryUsage();
  return (heapUsed + external) / 1e6;
}

/** @param {string[]} cells */
const row = (...cells) => console.log(`| ${cells.join(' | ')} |`);
/** @param {number} ours @param {number} theirs */
const compared = (ours, theirs) => [ours, theirs, ours / theirs].map((value) => value.toFixed(2));

async function main() {
  await pool.query(`CREATE TABLE stock (book int PRIMARY KEY, copies int) WITH (fillfactor = 50);
    INSERT INTO stock SELECT n - 1, 1000 FROM generate_series(1, ${BOOKS}) n; ANALYZE stock`);
  const early = await megabytesAfter(10_000);
  const late = await megabytesAfter(40_000);
  // Both inboxes are to be equally full.
  await pool.query(
    "INSERT INTO plain_inbox SELECT gen_random_uuid(), 'bench' FROM generate_series(1, 50000)");
  row('round trips per message, and those of the bare loop',
    ...compared(await countRoundTrips(packaged), await countRoundTrips(bare)));
  row('messages per second, and those of the bare loop',
    ...await alternate(ROUNDS, () => feed(packaged), () => feed(bare)));
  row('replayed letters per second, and new messages',
    ...await alternate(Math.ceil(ROUNDS / 5), drain, () => feed(packaged)));
  row('MB in use after 50,000 messages, and after 10,000', ...compared(late, early));
  await runner.stop();
  await pool.end();
}

main();
