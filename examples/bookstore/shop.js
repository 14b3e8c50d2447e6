// The web shop: AMQP_URL=amqp://... PGHOST=... HTTP_PORT=3000 node shop.js
//
// The client chooses the order's number, so it can repeat a request that got no answer.
'use strict';

const express = require('express');
const { send } = require('idem-inbox/pg');
const { relay } = require('idem-inbox/rabbitmq');
const { Pool } = require('pg');

const pool = new Pool({ connectionTimeoutMillis: 5000 });
// Without listeners, a lost connection would end the process. The affected query still fails.
pool.on('error', (error) => console.error(error.message));
pool.on('connect', (client) => client.on('error', () => {}));

/**
 * Runs a statement and, if it returns an order, sends the event in the same transaction.
 * @param {string} event
 * @param {string} statement
 * @param {unknown[]} values
 * @returns {Promise<boolean>} whether anything changed
 */
async function change(event, statement, values) {
  const client = await pool.connect();
  try {
    await client.query('BEGIN');
    const { rows: [order] } = await client.query(statement, values);
    if (order) await send(client, 'shop', event, JSON.stringify({ data: order }));
    await client.query('COMMIT');
    client.release();
    return Boolean(order);
  } catch (error) {
    client.release(true); // Closing the connection rolls back.
    throw error;
  }
}

const app = express().use(express.json());

app.param('id', (request, response, next, id) => (
  /^\d{1,9}$/.test(id) ? next() : response.sendStatus(404)));

app.put('/orders/:id', async (request, response) => {
  const title = request.body?.title;
  if (typeof title !== 'string' || title.includes('\0')) return response.sendStatus(400);
  const isNew = await change('order.placed',
    'INSERT INTO book_order VALUES ($1, $2) ON CONFLICT DO NOTHING RETURNING order_id, title',
    [request.params.id, title]);
  return response.sendStatus(isNew ? 201 : 200);
});

app.delete('/orders/:id', async (request, response) => {
  await change('order.cancelled',
    'UPDATE book_order SET cancelled = true WHERE order_id = $1 AND NOT cancelled RETURNING order_id',
    [request.params.id]);
  response.sendStatus(204);
});

const server = app.listen(Number(process.env.HTTP_PORT ?? 3000), '127.0.0.1');

// The relay publishes what the requests have sent, until SIGTERM.
relay(process.env.AMQP_URL, 'shop', { exchange: 'bookstore' })
  .finally(() => server.close(() => pool.end()));
