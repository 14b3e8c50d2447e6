// A handler of an Inbox that rolls back, and then sends a message.
'use strict';

const assert = require('node:assert/strict');
const { nothing, testDrivers } = require('./drivers');

const WRITE = "INSERT INTO effect VALUES ('a')";

testDrivers('a send after ROLLBACK is retried, and the log names the remedy', async ({ adapter, inbox, execute }) => {
  const warnings = [];
  const consumer = inbox({ logger: { warn: (line) => warnings.push(line), error: nothing } });
  const deliver = (...statements) => consumer.process({ id: 'a', body: 'body' }, async (tx, message) => {
    for (const statement of statements) await adapter.query(tx, statement, []);
    await consumer.send(tx, message, 'out', 'body');
  });

  assert.equal((await deliver('ROLLBACK')).verdict, 'retry');
  for (let i = 0; i < 4; i++) {
    assert.equal((await deliver('SAVEPOINT own', WRITE, 'ROLLBACK TO own', WRITE)).verdict, 'ack');
  }
  assert.deepEqual((await execute('TABLE effect')).rows, [['a']]);
  assert.equal(warnings.filter((line) => line.includes('use a savepoint')).length, 1);
});
