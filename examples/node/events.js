// Several message types under one consumer: AMQP_URL=amqp://... PGHOST=... node events.js QUEUE
//
// The types share the consumer's records, so ids must be unique across them.
'use strict';

const { InvalidMessage, RetryLater } = require('idem-inbox');
const { consume } = require('idem-inbox/rabbitmq');
const { reserve } = require('./bookstore');

const queue = process.argv[2];

/** @type {ReturnType<typeof reserve>} */
async function cancel(tx, message) {
  const { rowCount } = await tx.query(
    `DELETE FROM reservation WHERE consumer = $1
     AND order_id = (convert_from($2, 'UTF8')::jsonb->'data'->>'order_id')::int`,
    [queue, message.body]);
  // Handlers run concurrently, and retries later, so a cancellation can overtake its order.
  if (rowCount === 0) throw new RetryLater('the order has not been placed yet');
}

const handlers = new Map([['OrderPlaced', reserve(queue)], ['OrderCancelled', cancel]]);

/** @param {Buffer} body a CloudEvent */
function typeOf(body) {
  try {
    return JSON.parse(body.toString()).type;
  } catch (cause) {
    throw new InvalidMessage('the body is not an event', { cause });
  }
}

consume(process.env.AMQP_URL, queue, (tx, message) => {
  const type = typeOf(message.body);
  // This parks the message. Replay it once you have deployed a handler for its type.
  if (!handlers.has(type)) throw new InvalidMessage(`unknown type ${JSON.stringify(type)}`);
  return handlers.get(type)(tx, message);
}, { fingerprint: 'json' });
