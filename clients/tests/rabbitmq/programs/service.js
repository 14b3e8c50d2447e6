// The Node.js package's service. ../services.py says what it does.
'use strict';

const { readFileSync } = require('node:fs');
const { compileFunction } = require('node:vm');
const { Relay, Runner } = require('idem-inbox');
const { fromPool } = require('idem-inbox/pg');
const { consumeAll, relay } = require('idem-inbox/rabbitmq');
const { Pool } = require('pg');

const settings = JSON.parse(process.argv[2]);
const { mandatory } = settings;
const [first, ...others] = settings.names;
const database = fromPool(new Pool({ allowExitOnIdle: true }));

const handlerOf = (queue) => async (tx, { id, body, headers, properties, key, send }) => {
  const { routingKey, exchange, type, contentType, correlationId, replyTo, timestamp } = properties;
  const seen = [routingKey, exchange, type, contentType, correlationId, replyTo, timestamp?.getTime()];
  await tx.query('SELECT work($1, $2, $3, $4, $5)', [queue, id, String(body), JSON.stringify(seen), key]);
  const job = JSON.parse(body);
  if (job.crash) process.exit(1);
  if (job.reply) Object.assign(job, { to: replyTo, exchange: '' });
  if (!job.to) return;
  await send(job.to, Buffer.alloc(job.size ?? 1),
    job.padding ? { padding: 'x'.repeat(job.padding) } : headers,
    { ...properties, routingKey: null, exchange: job.exchange });
};

function watched(target) {
  setInterval(() => console.log(target.status().state, target.outboxMetrics().dropped), 200).unref();
  return target;
}

function copiedPublisher(exchange) {
  const [filename, copy] = [`${__dirname}/../../../../examples/node/confirmed_publisher.js`, {}];
  const source = readFileSync(filename, 'utf8').replace(/(?<=TIMEOUT_MS = )\d+/, '600_000');
  compileFunction(source, ['module', 'require'], { filename })(copy, require);
  return new copy.exports.ConfirmedPublisher(settings.url, exchange).publish;
}

const own = settings.publisher === 'copied' && { publish: copiedPublisher(settings.relay ? 'amq.topic' : '') };
const logger = { warn: console.error, error: console.error };
if (settings.relay) {
  const effects = { email() {} };
  const sender = new Relay(database, first, { logger, effects, ...own });
  relay(settings.url, watched(sender), { exchange: 'amq.topic', mandatory });
} else {
  const options = {
    logger,
    slots: settings.slots,
    graceMs: 600_000,
    publishTimeoutMs: 600_000,
    findId: ({ headers }) => headers.id,
    findKey: ({ headers }) => headers.key,
    ...own,
  };
  consumeAll(settings.url, {
    [first]: watched(new Runner(database, first, handlerOf(first), options)),
    ...Object.fromEntries(others.map((name) => [name, handlerOf(name)])),
  }, {
    rereadMs: settings.reread ? 1000 * settings.reread : undefined,
    mandatory,
    ...others.length > 0 && options,
  });
}
