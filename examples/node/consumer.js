// A RabbitMQ consumer: AMQP_URL=amqp://... PGHOST=... node consumer.js QUEUE
'use strict';

const { consume } = require('idem-inbox/rabbitmq');
const { reserve } = require('./bookstore');

const queue = process.argv[2];
consume(process.env.AMQP_URL, queue, reserve(queue), { fingerprint: 'json' });
