// The same consumer on NATS JetStream.
//
//     NATS_URL=... PGHOST=... node jetstream.js STREAM
//
// The stream's name serves as the consumer's name.  A message that was not
// acknowledged within ack_wait is delivered again, to any process of that name.
// JetStream has no dead-letter queue, so dead letters go to idem_attention.
'use strict';

const { Inbox } = require('idem-inbox');
const { fromPool } = require('idem-inbox/pg');
const { AckPolicy, connect, nanos } = require('nats');
const { Pool } = require('pg');
const { reserve } = require('./bookstore');

const stream = process.argv[2];
const inbox = new Inbox(fromPool(new Pool()), stream, { fingerprint: 'json' });
setInterval(() => inbox.runDue(reserve(stream)), 5000); // retries dead letters

/** @param {import('nats').JsMsg} message */
function idOf(message) {
  try {
    return message.headers?.get('Nats-Msg-Id');
  } catch {
    return undefined; // malformed headers
  }
}

connect({ servers: process.env.NATS_URL, reconnect: false }).then(async (broker) => {
  broker.closed().then(() => process.exit(1)); // consume() would wait for ever
  const manager = await broker.jetstreamManager();
  await manager.consumers.add(stream, {
    durable_name: stream, ack_policy: AckPolicy.Explicit, ack_wait: nanos(2000),
  });
  const consumer = await broker.jetstream().consumers.get(stream, stream);
  for await (const message of await consumer.consume({ max_messages: 20 })) {
    const result = await inbox.process({ id: idOf(message), body: Buffer.from(message.data) }, reserve(stream));
    if (result.verdict === 'ack') message.ack();
    else if (result.verdict === 'dead') message.term();
    else message.nak(1000); // milliseconds until it comes again
  }
});
