// handle.js ROUNDS MESSAGES: for baseline_node.sh, prints a line for each round. It has the rate, and a
// message's CPU time and round trips, first for today's package and then for the baseline.
'use strict';

const assert = require('node:assert/strict');
const { randomUUID } = require('node:crypto');
const { Pool } = require('pg');
const { rateOf } = require('./rounds');

const [ROUNDS, MESSAGES] = process.argv.slice(2).map(Number);
const WARM_UP_ROUNDS = 5;
const SLOTS = 10;
const BODY = Buffer.from('{"order_id": 1042, "title": "Dune", "copies": 2}');
const WORK = 'UPDATE stock SET copies = copies - 1 WHERE id = $1';

/** @param {string} name the package's */
function createSide(name) {
  const { Runner } = require(name);
  const { fromPool } = require(`${name}/pg`);
  let [orders, roundTrips] = [0, 0];
  const pool = new Pool({ max: SLOTS + 1, idleTimeoutMillis: 0 })
    .on('connect', ({ connection }) => connection.on('readyForQuery', () => roundTrips++));
  const runner = new Runner(fromPool(pool), name, (tx) => tx.query(WORK, [orders++ % 1000]),
    { logger: { warn: assert.fail, error: assert.fail } });

  async function measure() {
    let left = MESSAGES;
    roundTrips = 0;
    const before = process.cpuUsage();
    const rate = await rateOf(MESSAGES, () => Promise.all(Array.from({ length: SLOTS }, async () => {
      while (left-- > 0) await runner.handle({ id: randomUUID(), body: BODY });
    })));
    const { user, system } = process.cpuUsage(before);
    return [rate, (user + system) / MESSAGES, roundTrips / MESSAGES];
  }
  return { measure, start: () => runner.start(), stop: () => runner.stop().then(() => pool.end()) };
}

async function main() {
  const sides = ['idem-inbox', 'idem-inbox-baseline'].map(createSide);
  for (const side of sides) await side.start();
  for (let round = -WARM_UP_ROUNDS; round < ROUNDS; round++) {
    const figures = [];
    for (const side of round % 2 ? [0, 1] : [1, 0]) figures[side] = await sides[side].measure();
    if (round >= 0) console.log(figures.flat().join(' '));
  }
  for (const side of sides) await side.stop();
}

main();
