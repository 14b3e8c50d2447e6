// consume(), and the pool that it makes from the environment.
'use strict';

const assert = require('node:assert/strict');
const { execFile } = require('node:child_process');
const { getEventListeners } = require('node:events');
const { dirname } = require('node:path');
const { promisify } = require('node:util');
const { connect } = require('amqplib');
const { UsageError } = require('idem-inbox');
const { consume } = require('idem-inbox/rabbitmq');
const { nothing, program, throwing, until } = require('./world');

const { AMQP_URL, PROGRAMS_CA } = process.env;

/** Adds a queue with the consumer's name. */
function withQueue(title, body) {
  program(title, async (world) => {
    const { name, logger, atEnd } = world;
    const connection = await connect(AMQP_URL);
    atEnd(() => connection.close());
    const channel = await connection.createChannel();
    await channel.assertQueue(name);
    const put = (messageId, options) => channel.sendToQueue(name, Buffer.from('Dune'), { messageId, ...options });

    /** Returns what stops the consumer. */
    function start(handler, options = {}) {
      const controller = new AbortController();
      const running = consume(AMQP_URL, name, handler, Object.assign(options, { logger, signal: controller.signal }));
      const stop = () => { controller.abort(); return running; };
      atEnd(stop);
      return stop;
    }
    await body({ ...world, channel, put, start });
  });
}

withQueue("a forwarded message has the producer's headers, and none of its properties", async (world) => {
  const { channel, put, start } = world;
  const { queue: out } = await channel.assertQueue('', { exclusive: true });
  const headers = { price: 19.99, raw: Buffer.of(255), nested: { list: [1, 'b'] }, large: 2 ** 60 };
  put('a', { headers, type: 'placed', correlationId: '7', replyTo: 'me', timestamp: 1 });
  let messageId;
  start(async (_, message) => { messageId = await message.send(out, null, message.headers); });
  const { content, properties } = await until(() => channel.get(out, { noAck: true }));
  const present = Object.entries(properties).filter(([, value]) => value !== undefined);
  assert.deepEqual(Object.fromEntries(present), { headers, deliveryMode: 2, messageId });
  assert.equal(content.length, 0);
});

withQueue("an inbox retries a consumer's letter as it arrived", async (world) => {
  const { name, put, start, letters, rows, inbox } = world;
  put('a', { headers: { n: 1 }, type: 'placed' });
  const stop = start(throwing(new Error()));
  await until(async () => (await letters()).length);
  await stop();
  await rows("SELECT idem_postpone('a', $1, '0')", name);
  const retried = [];
  await inbox().retryDue((_, letter) => retried.push(letter));
  assert.deepEqual(retried, [{ id: 'a', body: Buffer.from('Dune'), headers: { n: 1 } }]);
});

withQueue('a delivery that toMessage cannot read is parked under a substitute', async (world) => {
  const { put, start, letters, logged } = world;
  put('a');
  start(nothing, { toMessage: throwing(new Error('not gzip')) });
  const { message_id: id, payload } = await until(async () => (await letters())[0]);
  assert.match(id, /^substitute:/);
  assert.equal(payload, 'Dune');
  assert.equal(logged[0], "error queue 'c': toMessage failed (Error: not gzip)");
});

withQueue('a shutdown acknowledges the running message, and returns the others', async (world) => {
  const { name, channel, put, start, adapter, insert, inserted } = world;
  const untilQueued = (count) => until(async () => (await channel.checkQueue(name)).messageCount === count);
  for (const id of 'abcde') put(id);
  let finish;
  const stop = start(async (tx, message) => {
    await new Promise((resolve) => { finish = resolve; });
    await insert(tx, message);
  }, { slots: 1, database: adapter });
  await until(() => finish);
  await untilQueued(3); // two are prefetched for each slot
  const stopped = stop();
  finish();
  assert.equal(await stopped, undefined);
  await untilQueued(4);
  assert.deepEqual(await inserted(), ['a']);
});

withQueue('a lost subscription is a warning that names its queue', async ({ name, channel, start, logged }) => {
  start(nothing);
  await until(async () => (await channel.checkQueue(name)).consumerCount);
  await channel.deleteQueue(name);
  assert.match(await until(() => logged[0]),
    /^warn .*queue 'c': reconnecting to RabbitMQ \(Error: the broker cancelled the subscription\)/);
});

program('a consumer that does not start leaves no listeners', async ({ name, logger }) => {
  const { signal } = new AbortController();
  const listeners = () => [process.listenerCount('SIGTERM'), getEventListeners(signal, 'abort').length];
  const before = listeners();
  const options = { schema: 'missing', logger };
  await assert.rejects(consume(AMQP_URL, name, nothing, options), UsageError);
  await assert.rejects(consume(AMQP_URL, name, nothing, { ...options, signal }), UsageError);
  await consume(AMQP_URL, name, nothing, { ...options, signal: AbortSignal.abort() });
  assert.deepEqual(listeners(), before);
});

for (const [title, variables, isEncrypted, setup = ''] of [
  ['no variables', {}, false],
  ['a CA without a mode', { PGSSLROOTCERT: PROGRAMS_CA }, false],
  ['a Unix socket', { PGHOST: dirname(PROGRAMS_CA) }, false],
  ['no-verify', { PGSSLMODE: 'no-verify' }, true],
  ['NODE_EXTRA_CA_CERTS', { PGHOST: 'localhost', PGSSLMODE: 'verify-full', NODE_EXTRA_CA_CERTS: PROGRAMS_CA }, true],
  ['NODE_TLS_REJECT_UNAUTHORIZED', { PGSSLMODE: 'require', NODE_TLS_REJECT_UNAUTHORIZED: '0' }, true],
  ['pg.defaults', {}, true, "require('pg').defaults.ssl = { rejectUnauthorized: false };"],
]) {
  withQueue(`TLS is ${isEncrypted ? 'on' : 'off'} with ${title}`, async ({ name, put }) => {
    put('a');
    const { stdout } = await promisify(execFile)('node', ['-e', `${setup}
      const done = new AbortController();
      require('idem-inbox/rabbitmq').consume(process.env.AMQP_URL, '${name}', async (tx) => {
        console.log((await tx.query('SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()')).rows[0].ssl);
        done.abort();
      }, { signal: done.signal });`], { cwd: __dirname, env: { ...process.env, ...variables }, timeout: 100_000 });
    assert.equal(stdout, `${isEncrypted}\n`);
  });
}
