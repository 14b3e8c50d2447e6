// parking.js FILE: hands the file to a handler that fails, for parking.sh.
'use strict';

const { readFileSync } = require('node:fs');
const { Runner, UnstorableMessage } = require('idem-inbox');
const { fromPool } = require('idem-inbox/pg');
const { Pool } = require('pg');

const pool = new Pool();
const logger = { warn() {}, error() {} };
const fail = () => { throw new Error('planned failure'); };
const runner = new Runner(fromPool(pool), 'bench', fail, { logger, timeLimitMs: 600_000 });

async function main() {
  try {
    await runner.handle({ id: 'large', body: readFileSync(String(process.argv[2])), redelivered: true });
    console.log('parked');
  } catch (error) {
    if (!(error instanceof UnstorableMessage)) throw error;
    console.log('refused');
  }
  await runner.stop();
  await pool.end();
}

void main();
