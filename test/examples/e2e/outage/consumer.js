// The Node.js consumer of test_outage.py: node consumer.js QUEUE
'use strict';

const amqp = require('amqplib');
const { Inbox } = require('idem-inbox');
const { fromPool } = require('idem-inbox/pg');
const { Pool } = require('pg');

const queue = process.argv[2];
const inbox = new Inbox(fromPool(new Pool()), queue, { pauseMs: 20 });

async function reserve(tx, { body, headers }) {
  if (headers?.tenant !== 'shop') throw new Error('the header is missing');
  const { order_id: order, title, copies } = JSON.parse(body).data;
  await tx.query('INSERT INTO reservation VALUES ($1, $2, $3, $4)', [queue, order, title, copies]);
  const response = await fetch(`${process.env.DOWNSTREAM_URL}/${order}`);
  await response.arrayBuffer();
  if (response.status !== 200) throw new Error(`the service answered ${response.status}`);
}

setInterval(() => inbox.runDue(reserve), 200);
amqp.connect(process.env.AMQP_URL).then(async (connection) => {
  const channel = await connection.createChannel();
  await channel.prefetch(20);
  await channel.consume(queue, async (delivery) => {
    const { messageId: id, headers } = delivery.properties;
    const { verdict } = await inbox.process({ id, body: delivery.content, headers }, reserve);
    if (verdict === 'retry') channel.nack(delivery);
    else channel.ack(delivery);
  });
});
