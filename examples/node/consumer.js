// A RabbitMQ consumer: AMQP_URL=amqp://... PGHOST=... node consumer.js QUEUE
'use strict';

const amqp = require('amqplib');
const { Inbox } = require('idem-inbox');
const { fromPool } = require('idem-inbox/pg');
const { Pool } = require('pg');
const { report, reserve } = require('./bookstore');

const queue = process.argv[2];
// Rejected messages go to the queue's dead-letter exchange.
const inbox = new Inbox(fromPool(new Pool({ max: 4 })), queue, { fingerprint: 'json', storeDead: false });

amqp.connect(process.env.AMQP_URL).then(async (connection) => {
  connection.on('close', () => process.exit(1)); // an orderly shutdown is no error to amqplib
  const channel = await connection.createChannel();
  await channel.prefetch(20);
  await channel.consume(queue, async (delivery) => {
    const message = { id: delivery.properties.messageId, body: delivery.content };
    const result = await inbox.process(message, reserve(queue));
    report(result);
    if (result.verdict === 'ack') channel.ack(delivery);
    else channel.nack(delivery, false, result.verdict === 'retry');
  });
});
