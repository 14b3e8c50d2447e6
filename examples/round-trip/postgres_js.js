// Claim, work and commit in one round trip: postgres.js, one statement.
//
// Reads messages, and says what to tell the broker; see ../README.md.  If the
// connection is lost the program ends, and the broker redelivers.
'use strict';

const postgres = require('postgres');
const readline = require('readline');

const sql = postgres({ max: 1 });

const process = (messageId, orderId, title) => sql`
  INSERT INTO reservation SELECT 'orders', ${orderId}, ${title}, 1
  WHERE (SELECT idem_complete()
         FROM idem_claim_strict(${messageId}::text, 'orders', idem_fingerprint(${title}::text),
                                max_wait => '1 s'))`;

async function main() {
  for await (const line of readline.createInterface({ input: globalThis.process.stdin })) {
    const message = line.split(' ');
    let answer = 'ack';
    try {
      await process(...message);
    } catch (error) {
      if (!(error instanceof sql.PostgresError)) throw error;
      if (error.code !== 'ID001') answer = /^(ID005|22|23)/.test(error.code) ? 'dead' : 'requeue';
    }
    console.log(answer, message[0]);
  }
  await sql.end();
}

main();
