// node.js ADAPTER: the driver for the Node.js runner. ../README.md describes the protocol.
'use strict';

const { createInterface } = require('node:readline');
const { InvalidMessage, RetryLater, Runner, RunnerStopped, UnstorableMessage } = require('idem-inbox');
const { Pool } = require('pg');

const POOL_SIZE = 30;

/** Each returns an adapter, and a function that runs a statement as a handler would. */
const ADAPTERS = {
  node: (pool) => [require('idem-inbox/pg').fromPool(pool), (tx, text) => tx.query(text)],
  drizzle(pool) {
    const db = require('drizzle-orm/node-postgres').drizzle(pool);
    return [require('idem-inbox/drizzle').fromDrizzle(db), (tx, text) => tx.execute(text)];
  },
  kysely(pool) {
    const { Kysely, PostgresDialect, sql } = require('kysely');
    const db = new Kysely({ dialect: new PostgresDialect({ pool }) });
    return [require('idem-inbox/kysely').fromKysely(db, pool), (tx, text) => sql.raw(text).execute(tx)];
  },
  prisma(pool) {
    const prisma = require('../../../clients/node/tests/prisma').newPrisma(pool);
    return [require('idem-inbox/prisma').fromPrisma(prisma, { maxWait: 600_000, timeout: 600_000 }),
      (tx, text) => tx.$executeRawUnsafe(text)];
  },
};

/** Takes the next step of each running callback, by its key. */
const mailboxes = [];
let runner, execute;

const emit = (event, fields) => console.log(JSON.stringify({ event, ...fields }));
const bodyOf = ({ body }) => body === null ? null : Buffer.from(body, 'base64');
const milliseconds = (seconds) => seconds == null ? undefined : 1000 * seconds;

function errorOf({ kind, text, after, within }, last) {
  const error = {
    last, error: new Error(text), invalid: new InvalidMessage(text),
    later: new RetryLater(text, { afterMs: milliseconds(after) }),
  }[kind];
  if (within === 'group') return new AggregateError([error]);
  return within === 'cause' ? new Error('outer', { cause: error }) : error;
}

async function obey(event, tx, message) {
  const { id, body, headers, tryNumber, destination } = message;
  const key = mailboxes.length;
  emit(event, { key, id, headers, destination, try_number: tryNumber, body: body?.toString('base64') ?? null });
  for (let lastError; ;) {
    const step = await new Promise((resolve) => { mailboxes[key] = resolve; });
    if (step.do === 'return') return;
    if (step.do === 'raise') throw errorOf(step, lastError);
    lastError = await answer(step, tx, message);
  }
}

function create({ consumer, publishes, pool, options }) {
  let adapter;
  [adapter, execute] = ADAPTERS[process.argv[2]](
    new Pool({ max: pool.size ?? POOL_SIZE, query_timeout: milliseconds(pool.query_timeout) }));
  runner = new Runner(adapter, consumer, (tx, message) => obey('try', tx, message), {
    slots: options.slots,
    schema: options.schema,
    fingerprint: options.fingerprint,
    timeLimitMs: milliseconds(options.time_limit),
    graceMs: milliseconds(options.grace),
    publishTimeoutMs: milliseconds(options.publish_timeout),
    publish: publishes ? (outgoing) => obey('publish', null, outgoing) : undefined,
    logger: {
      warn: (text) => emit('log', { level: 'warning', text }),
      error: (text) => emit('log', { level: 'error', text }),
    },
  });
}

async function perform(request, tx, message) {
  const { id, headers, redelivered } = request;
  switch (request.do) {
    case 'create': return create(request);
    case 'start': case 'stop': return runner[request.do]();
    case 'handle': case 'receive': return runner[request.do]({ id, body: bodyOf(request), headers, redelivered });
    case 'slots': return runner.slots;
    case 'sql': return void await execute(tx, request.statement);
    case 'send': return message.send('out', bodyOf(request), headers);
    default: throw new Error(`unknown request ${request.do}`);
  }
}

async function answer(request, tx, message) {
  const { call } = request;
  try {
    emit('reply', { call, outcome: 'returned', value: await perform(request, tx, message) });
  } catch (error) {
    let outcome = 'raised';
    if (error instanceof RunnerStopped) outcome = 'stopped';
    if (error instanceof UnstorableMessage) outcome = 'unstorable';
    emit('reply', { call, outcome, value: String(error) });
    return error;
  }
}

createInterface({ input: process.stdin }).on('close', () => process.exit()).on('line', (line) => {
  const request = JSON.parse(line);
  if ('key' in request) mailboxes[request.key](request);
  else answer(request);
});
