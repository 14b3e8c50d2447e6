// These tests commit, because the server checks a claim only then. Each has a book and an id of its own.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { after, test } from 'node:test';
import { eq, sql } from 'drizzle-orm';
import { inTransaction, pool, type Transaction } from './database.js';
import { deliver } from './inbox.js';
import { reserve } from './orders.js';
import { lostMessage, stock } from './schema.js';

after(() => pool.end());

async function newOrder() {
  const order = { title: randomUUID(), quantity: 2 };
  const message = { id: randomUUID(), consumer: 'inventory', body: JSON.stringify(order) };
  await inTransaction((tx) => tx.insert(stock).values({ title: order.title, reserved: 0 }));
  return {
    message,
    work: (tx: Transaction) => reserve(tx, order),
    state: () => inTransaction(async (tx) => ({
      reserved: (await tx.query.stock.findFirst({ where: eq(stock.title, order.title) }))?.reserved,
      setAside: (await tx.query.lostMessage.findFirst({ where: eq(lostMessage.messageId, message.id) }))?.body,
    })),
  };
}

test('concurrent copies take effect once', async () => {
  const { message, work, state } = await newOrder();
  await Promise.all([deliver(message, work), deliver(message, work), deliver(message, work)]);
  assert.deepEqual(await state(), { reserved: 2, setAside: undefined });
});

test('a message whose work has failed can be delivered again', async () => {
  const { message, work, state } = await newOrder();
  await assert.rejects(deliver(message, async (tx) => {
    await work(tx);
    await tx.execute(sql`DO 'BEGIN RAISE no_data_found; END'`); // P0002, but no lost claim
  }));
  await deliver(message, work);
  assert.deepEqual(await state(), { reserved: 2, setAside: undefined });
});

test('a message that has lost its claim is set aside, and not repeated', async () => {
  const { message, work, state } = await newOrder();
  const faultyWork = async (tx: Transaction) => {
    await tx.execute(sql`ROLLBACK`);
    await work(tx); // commits alone
  };
  await deliver(message, faultyWork);
  await deliver(message, faultyWork);
  assert.deepEqual(await state(), { reserved: 2, setAside: message.body });
});
