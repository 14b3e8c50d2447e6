// A RabbitMQ consumer: AMQP_URL=amqp://... PGHOST=... node consumer.js QUEUE
'use strict';

const amqp = require('amqplib');
const { Inbox } = require('idem-inbox');
const { fromPool } = require('idem-inbox/pg');
const { Pool } = require('pg');
const { reserve } = require('./bookstore');
const { publisher } = require('./publisher');

const queue = process.argv[2];
amqp.connect(process.env.AMQP_URL).then(async (connection) => {
  connection.on('close', () => process.exit(1)); // an orderly shutdown is no error to amqplib
  const channel = await connection.createConfirmChannel();
  const publish = publisher(channel);
  const inbox = new Inbox(fromPool(new Pool({ max: 4 })), queue, { fingerprint: 'json', publish });
  setInterval(() => inbox.runDue(reserve(queue)), 5000); // retries dead letters, and sweeps
  await channel.prefetch(20);
  await channel.consume(queue, async (delivery) => {
    const { messageId: id, headers } = delivery.properties;
    const { verdict } = await inbox.process({ id, body: delivery.content, headers }, reserve(queue));
    if (verdict === 'retry') channel.nack(delivery);
    else channel.ack(delivery); // a dead letter is kept in the database
  });
});
