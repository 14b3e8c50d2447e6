// Unit tests of a message handler on PGlite, without a server.
'use strict';

const assert = require('node:assert/strict');
const { readFileSync } = require('node:fs');
const { after, before, test } = require('node:test');
const { PGlite } = require('@electric-sql/pglite');

const db = new PGlite();

async function value(connection, sql, ...parameters) {
  const { rows } = await connection.query(sql, parameters, { rowMode: 'array' });
  return rows[0][0];
}

function handle(id, order) {
  return db.transaction(async (tx) => {
    const outcome = await value(tx, "SELECT idem_claim($1, 'orders', idem_fingerprint($2::jsonb))", id, order);
    if (outcome === 'claimed') {
      await tx.query('INSERT INTO reservation VALUES ($1, $2)', [id, order.copies]);
      await tx.query('SELECT idem_complete(result => $1)', [{ reserved: order.copies }]);
    }
    return outcome;
  });
}

before(async () => {
  await db.exec(readFileSync(`${__dirname}/../../../portable/idem_inbox.sql`, 'utf8'));
  await db.exec('CREATE TABLE reservation (id text, copies int CHECK (copies > 0))');
});
after(() => db.close());

test('a redelivery has no effect and gets the first result', async () => {
  assert.equal(await handle('a', { copies: 2 }), 'claimed');
  assert.equal(await handle('a', { copies: 2 }), 'duplicate');
  assert.equal(await handle('a', { copies: 3 }), 'mismatch');
  assert.equal(await value(db, "SELECT count(*) FROM reservation WHERE id = 'a'"), 1);
  assert.deepEqual(await value(db, "SELECT idem_result('a', 'orders')"), { reserved: 2 });
  await assert.rejects(db.query("SELECT idem_claim_strict('a', 'orders')"), { code: 'ID001' });
});

test('a failed handler leaves the message claimable', async () => {
  await assert.rejects(handle('b', { copies: 0 }), { code: '23514' });
  assert.equal(await handle('b', { copies: 1 }), 'claimed');
});

test('a takeover fences the first attempt', async () => {
  assert.equal(await value(db, "SELECT attempt FROM idem_begin('c', 'mail', lease => '0', max_wait => '0')"), 1);
  assert.equal(await value(db, "SELECT idem_takeover('c', 'mail')"), 2);
  await assert.rejects(db.query("SELECT idem_complete('c', 'mail', attempt => 1)"), { code: '55000' });
});

test('a stream refuses to skip a position', async () => {
  const claim = "SELECT idem_claim_position('topic-0', $1, 'orders', after => $2), idem_complete()";
  assert.equal(await value(db, claim, 4, -1), 'claimed');
  assert.equal(await value(db, claim, 6, 5), 'out_of_order');
  assert.equal(await value(db, claim, 4, null), 'duplicate');
});
