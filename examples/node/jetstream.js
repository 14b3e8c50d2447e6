// The same consumer on NATS JetStream.
//
//     NATS_URL=... PGHOST=... node jetstream.js STREAM
//
// The stream's name serves as the consumer's name.  A message that was not
// acknowledged within ack_wait is delivered again, to any process of that name.
// It exits with an error if it loses the broker, so run it under a supervisor.
'use strict';

const { Runner, RunnerStopped, UnstorableMessage } = require('idem-inbox');
const { fromPool } = require('idem-inbox/pg');
const { AckPolicy, connect, nanos } = require('nats');
const { Pool } = require('pg');
const { reserve } = require('./bookstore');

const TIME_LIMIT_MS = 60_000;
// With the default of 30 seconds, a slow message would be delivered again while it runs.
const ACK_WAIT_MS = TIME_LIMIT_MS + 30_000;

const stream = process.argv[2];
const runner = new Runner(fromPool(new Pool()), stream, reserve(stream),
  { fingerprint: 'json', timeLimitMs: TIME_LIMIT_MS });
let isStopping = false;

function stop() {
  isStopping = true;
  return runner.stop();
}

/** @param {import('nats').JsMsg} message */
function idOf(message) {
  try {
    return message.headers?.get('Nats-Msg-Id');
  } catch {
    return undefined; // malformed headers
  }
}

/**
 * Fetches one message at a time, because a prefetched one's ack_wait would already be running.
 * @param {import('nats').Consumer} consumer
 */
async function consume(consumer) {
  while (!isStopping) {
    const message = await consumer.next({ expires: 1000 });
    if (!message) continue;
    try {
      const { data, redelivered } = message;
      await runner.handle({ id: idOf(message), body: Buffer.from(data), redelivered });
      message.ack();
    } catch (error) {
      if (error instanceof UnstorableMessage) message.term();
      else if (error instanceof RunnerStopped) message.nak(); // another process can take it now
      else throw error;
    }
  }
}

/**
 * Leaves the settings of an existing consumer alone.
 * @param {import('nats').NatsConnection} broker
 */
async function findOrCreateConsumer(broker) {
  const { consumers } = await broker.jetstreamManager();
  await consumers.info(stream, stream).catch(() => consumers.add(stream, {
    durable_name: stream, ack_policy: AckPolicy.Explicit, ack_wait: nanos(ACK_WAIT_MS),
  }));
  return broker.jetstream().consumers.get(stream, stream);
}

async function main() {
  await runner.start();
  const broker = await connect({ servers: process.env.NATS_URL, reconnect: false });
  const consumer = await findOrCreateConsumer(broker);
  await Promise.all(Array.from({ length: runner.slots }, () => consume(consumer)));
  await broker.drain(); // sends the last acknowledgements
}

process.on('SIGTERM', stop).on('SIGINT', stop);
main().catch((error) => {
  if (error instanceof RunnerStopped) return; // while waiting for the database
  console.error(error);
  process.exitCode = 1;
}).then(stop).then(() => process.exit());
