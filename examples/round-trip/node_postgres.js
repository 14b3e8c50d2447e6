// Claim, work and commit in one round trip: node-postgres, one statement.
//
// Reads messages, and says what to tell the broker; see ../README.md.  If the
// connection is lost the program ends, and the broker redelivers.
'use strict';

const { Client, DatabaseError } = require('pg');
const readline = require('readline');

const database = new Client();

async function process(messageId, orderId, title) {
  await database.query(
    `INSERT INTO reservation SELECT 'orders', $2, $3, 1
     WHERE (SELECT idem_complete()
            FROM idem_claim_strict($1, 'orders', idem_fingerprint($3::text),
                                   max_wait => '1 s'))`,
    [messageId, orderId, title]);
}

async function main() {
  await database.connect();
  for await (const line of readline.createInterface({ input: globalThis.process.stdin })) {
    const message = line.split(' ');
    let answer = 'ack';
    try {
      await process(...message);
    } catch (error) {
      if (!(error instanceof DatabaseError)) throw error;
      if (error.code !== 'ID001') answer = /^(ID005|22|23)/.test(error.code) ? 'dead' : 'requeue';
    }
    console.log(answer, message[0]);
  }
  await database.end();
}

main();
