// relay.js BROKER ROUNDS MESSAGES: Node.js's part of ../relay.sh.
'use strict';

const { randomUUID } = require('node:crypto');
const { setTimeout: sleep } = require('node:timers/promises');
const { connect } = require('amqplib');
const { Relay } = require('idem-inbox');
const { fromPool } = require('idem-inbox/pg');
const rabbitmq = require('idem-inbox/rabbitmq');
const { Pool } = require('pg');

const BROKER = process.argv[2];
const [ROUNDS, MESSAGES] = process.argv.slice(3).map(Number);
const IN_FLIGHT = Number(process.env.IN_FLIGHT) || undefined;
const IS_RABBITMQ = BROKER.startsWith('amqp:');
const DELETE = `DELETE FROM plain_outbox WHERE id = ANY (ARRAY(
    SELECT id FROM plain_outbox ORDER BY id LIMIT 100 FOR UPDATE SKIP LOCKED))
  RETURNING destination, body`;

/** @typedef {(rows: { destination: string, body: Buffer }[]) => Promise<unknown>} Publish */
/** @typedef {() => number} Count how many messages the broker has confirmed */

const pool = new Pool();
const seconds = () => performance.now() / 1000;
/** Timers count whole milliseconds. */
const imitate = () => sleep(1 + Math.floor(5 * Math.random()));

/** @returns {Promise<Publish>} */
async function plainPublisher() {
  if (!IS_RABBITMQ) return (rows) => Promise.all(rows.map(imitate));
  const channel = await (await connect(BROKER, { noDelay: true })).createConfirmChannel();
  return (rows) => {
    for (const { destination, body } of rows) {
      channel.publish('', destination, body, { messageId: randomUUID(), persistent: true, mandatory: true });
    }
    return channel.waitForConfirms();
  };
}

/** @param {Publish} publish */
async function handWrittenRate(publish) {
  await pool.query('CALL fill_plain($1)', [MESSAGES]);
  const client = await pool.connect();
  let started;
  for (let isEmpty = false; !isEmpty; started ??= seconds()) {
    await client.query('BEGIN');
    const { rows } = await client.query({ name: 'delete', text: DELETE });
    await publish(rows);
    await client.query('COMMIT');
    isEmpty = rows.length === 0;
  }
  client.release();
  return (MESSAGES - 100) / (seconds() - started);
}

/** @param {(count: Count) => Promise<number>} measure */
async function withRelay(measure) {
  const logger = { warn: console.error, error: console.error };
  const relay = new Relay(fromPool(pool), 'web',
    { logger, publishConcurrency: IN_FLIGHT, publish: IS_RABBITMQ ? undefined : imitate });
  const stopping = new AbortController();
  const serving = IS_RABBITMQ ? rabbitmq.relay(BROKER, relay, { signal: stopping.signal }) : relay.start();
  const result = await measure(() => relay.outboxMetrics().publishing.succeeded);
  stopping.abort();
  await Promise.all([serving, relay.stop()]);
  return result;
}

/** @param {Count} count @param {number} wanted */
async function reached(count, wanted) {
  while (count() < wanted) await sleep(2);
  return seconds();
}

async function rate() {
  await pool.query('CALL fill_outbox($1)', [MESSAGES]);
  return withRelay(async (count) => {
    const [started, before] = [await reached(count, 100), count()];
    return (MESSAGES - before) / (await reached(count, MESSAGES) - started);
  });
}

/** @param {Count} count */
async function latency(count) {
  const times = [];
  for (let number = 1; number <= 21; number++) {
    await sleep(200 * Math.random());
    await pool.query("SELECT idem_enqueue('web', 'orders', '', NULL, 'key')");
    const committed = seconds();
    times.push(await reached(count, number) - committed);
  }
  return times.sort((first, second) => first - second)[10];
}

async function main() {
  if (BROKER === 'memory') {
    await withRelay((count) => reached(count, MESSAGES));
    console.log(process.resourceUsage().maxRSS);
    return;
  }
  const publish = await plainPublisher();
  for (let round = 0; round < ROUNDS; round++) {
    console.log('round', await handWrittenRate(publish), await rate());
  }
  console.log('latency', await withRelay(latency));
}

main().then(() => process.exit());
