// Drizzle's adapter needs a server. DATABASE_URL must name a migrated database that only tests use.
import assert from 'node:assert/strict';
import { after, afterEach, test } from 'node:test';
import { InvalidMessage, Runner } from 'idem-inbox';
import { fromDrizzle } from 'idem-inbox/drizzle';
import { db, pool } from '../src/database.js';
import { recordPayment } from '../src/handler.js';
import { payment } from '../src/schema.js';

const runner = new Runner(fromDrizzle(db), 'webhooks', recordPayment);

function paid(data: object) {
  return { id: 'event-1', body: Buffer.from(JSON.stringify({ type: 'invoice.paid', data })) };
}

afterEach(() => pool.query('TRUNCATE payment; SELECT inbox.idem_reset()'));
after(() => pool.end());

test('a payment is recorded once, with an event and an email', async () => {
  const event = paid({ invoice: 'A-17', cents: 1250, email: 'ada@example.com' });
  const { sent } = await runner.tryOnce(event);
  assert.deepEqual(sent.map(({ destination }) => destination), ['payments', 'email']);
  assert.equal((await runner.tryOnce(event)).outcome, 'duplicate');
  assert.equal(await db.$count(payment), 1);
});

test('a payment without an amount is invalid', async () => {
  await assert.rejects(runner.tryOnce(paid({ invoice: 'A-17' })), InvalidMessage);
});
