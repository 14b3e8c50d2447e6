// The same consumer on NATS JetStream; claim, work and commit are one statement.
//
//     NATS_URL=... PGHOST=... node jetstream.js STREAM
//
// The stream's name serves as the consumer's name.  A message that was not
// acknowledged within ack_wait is delivered again, to any process of that name.
'use strict';

const { AckPolicy, connect, nanos } = require('nats');
const { Client } = require('pg');
const { PoisonError, isValidId, retry } = require('./poison');

const stream = process.argv[2];
const database = new Client();

// Returns false if the message has to come again later.
async function work(messageId, body) {
  try {
    await database.query(
      `INSERT INTO reservation
       SELECT $2, (d->>'order_id')::int, d->>'title', (d->>'copies')::int
       FROM (SELECT $3::jsonb->'data') AS message (d)
       WHERE (SELECT idem_claim_strict($1, $2, idem_fingerprint($3::jsonb))) = 'claimed'`,
      [messageId, stream, body]);
  } catch (error) {
    if (/^ID00[234]/.test(error.code)) return false; // another attempt holds it
    if (error.code !== 'ID001') throw error; // a duplicate
  }
  return true;
}

// JetStream has no dead-letter queue, so the message is listed in idem_attention.
// decode(payload #>> '{}', 'escape') returns the original body.
async function deadLetter(message, id, error) {
  const reason = JSON.stringify({ sequence: message.seq, id, error: error.message });
  const record = async (key) => (await database.query(
    "SELECT idem_dead($1, $2, $3, to_jsonb(encode($4, 'escape'))) AS recorded",
    [key, stream, reason, Buffer.from(message.data)])).rows[0].recorded;
  if (isValidId(id) && await record(id)) return;
  // The id is invalid or already has a record.  A recreated stream reuses
  // sequence numbers, but not timestamps.
  await record(`${stream}:${message.seq}:${message.info.timestampNanos}`);
}

function idOf(message) {
  try {
    return message.headers?.get('Nats-Msg-Id');
  } catch {
    return undefined; // malformed headers
  }
}

async function main() {
  await database.connect();
  const broker = await connect({ servers: process.env.NATS_URL, reconnect: false });
  // consume() would wait for ever
  broker.closed().then(() => die(new Error('the connection to the broker is closed')));
  const manager = await broker.jetstreamManager();
  await manager.consumers.add(stream, {
    durable_name: stream, ack_policy: AckPolicy.Explicit, ack_wait: nanos(2000),
  });
  const consumer = await broker.jetstream().consumers.get(stream, stream);
  for await (const message of await consumer.consume({ max_messages: 20 })) {
    const id = idOf(message);
    try {
      if (await retry(work, id, message.data)) message.ack();
      else message.nak(1000); // milliseconds until it comes again
    } catch (error) {
      if (!(error instanceof PoisonError)) throw error;
      await deadLetter(message, id, error);
      message.term();
    }
  }
}

function die(error) {
  console.error(error.message);
  process.exit(1);
}

database.on('error', die);
main().catch(die);
