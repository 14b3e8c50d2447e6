// handle.js MESSAGES: handles that many, and prints the milliseconds until the first was done.
'use strict';

const { randomUUID } = require('node:crypto');
const { Runner } = require('idem-inbox');
const { fromPool } = require('idem-inbox/pg');
const { Pool } = require('pg');

async function main() {
  const began = performance.now();
  const runner = new Runner(fromPool(new Pool()), 'webhooks',
    (tx, { id }) => tx.query('INSERT INTO payment VALUES ($1)', [id]), { polling: false });
  for (let number = 0; number < Number(process.argv[2]); number++) {
    await runner.handle({ id: randomUUID(), body: '{}' });
    if (number === 0) console.log(String(performance.now() - began));
  }
  process.exit(); // a host that freezes the process does not stop the runner either
}

main();
