// node.js ADAPTER: the driver for the Node.js runner. ../README.md describes the protocol.
'use strict';

const { AsyncLocalStorage } = require('node:async_hooks');
const { createInterface } = require('node:readline');
const { setTimeout: sleep } = require('node:timers/promises');
const {
  Inbox, InvalidMessage, Relay, RetryLater, Runner, RunnerStopped, UnstorableMessage,
} = require('idem-inbox');
const { Pool } = require('pg');

const POOL_SIZE = 30;

async function inTransaction(pool, work) {
  const client = await pool.connect();
  try {
    await client.query('BEGIN');
    const result = await work(client);
    await client.query('COMMIT');
    client.release();
    return result;
  } catch (error) {
    client.release(true);
    throw error;
  }
}

/** Each returns an adapter and its send(), and how a program runs a statement and a transaction. */
const LIBRARIES = {
  node(pool) {
    const { fromPool, send } = require('idem-inbox/pg');
    return {
      adapter: fromPool(pool), send,
      execute: (tx, text) => tx.query(text),
      transact: (work) => inTransaction(pool, work),
    };
  },
  /** As a program would write it, on a library that has a hook and ignores the answer to COMMIT. */
  own(pool) {
    const transaction = (work) => inTransaction(pool, async (client) => {
      const hooks = { isSpoiled: false };
      const result = await work({ client, hooks });
      if (hooks.isSpoiled) await client.query('SELECT 1 / 0').catch(() => {});
      return result;
    });
    return {
      adapter: { transaction, query: ({ client }, text, values) => client.query(text, values) },
      execute: ({ client }, text) => client.query(text),
    };
  },
  drizzle(pool) {
    const { fromDrizzle, send } = require('idem-inbox/drizzle');
    const db = require('drizzle-orm/node-postgres').drizzle(pool);
    return {
      adapter: fromDrizzle(db), send,
      execute: (tx, text) => tx.execute(text),
      transact: (work) => db.transaction(work),
    };
  },
  kysely(pool) {
    const { fromKysely, send } = require('idem-inbox/kysely');
    const { Kysely, PostgresDialect, sql } = require('kysely');
    const db = new Kysely({ dialect: new PostgresDialect({ pool }) });
    return {
      adapter: fromKysely(db, pool), send,
      execute: (tx, text) => sql.raw(text).execute(tx),
      transact: (work) => db.transaction().execute(work),
    };
  },
  prisma(pool) {
    const { fromPrisma, send } = require('idem-inbox/prisma');
    const prisma = require('../../../../clients/node/tests/prisma').newPrisma(pool);
    const limits = { maxWait: 600_000, timeout: 600_000 };
    return {
      adapter: fromPrisma(prisma, limits), send,
      execute: (tx, text) => tx.$executeRawUnsafe(text),
      transact: (work) => prisma.$transaction(work, limits),
    };
  },
};

/** Takes the next step of each running callback, by its key. */
const mailboxes = [];
const context = new AsyncLocalStorage();
let runner, connections, library, settings;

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

const renamed = (object, rename) =>
  Object.fromEntries(Object.entries(object).map(([name, value]) => [rename(name), value]));

const snakeCase = (name) => name.replace(/[A-Z]/g, '_$&').toLowerCase();

function readProperties({ properties }) {
  return properties && {
    ...renamed(properties, (name) => name.replace(/_(.)/g, (_, letter) => letter.toUpperCase())),
    timestamp: properties.timestamp == null ? null : new Date(properties.timestamp),
    key: properties.key && Buffer.from(properties.key, 'base64'),
  };
}

function writeProperties({ properties }) {
  return properties && {
    ...renamed(properties, snakeCase),
    timestamp: properties.timestamp?.getTime(),
    key: properties.key?.toString('base64'),
  };
}

/** Returns the arguments of handle(). */
function readMessage(request) {
  const { id, headers, redelivered, message_key: key } = request;
  return [{ id, body: bodyOf(request), headers, redelivered }, {
    properties: readProperties(request),
    key: key?.base64 === undefined ? key : Buffer.from(key.base64, 'base64'),
  }];
}

function writeMessage(message) {
  const { id, body, headers, destination } = message;
  return {
    id, headers, destination, body: body?.toString('base64') ?? null,
    try_number: message.tryNumber, properties: writeProperties(message),
    message_key: message.key, idempotency_key: message.idempotencyKey,
  };
}

async function obey(event, tx, message, fields = writeMessage(message)) {
  const key = mailboxes.length;
  emit(event, { key, context: context.getStore(), ...fields });
  for (let lastError; ;) {
    const step = await new Promise((resolve) => { mailboxes[key] = resolve; });
    if (step.do === 'return') return 'error' in step ? new Error(step.error) : step.value ?? undefined;
    if (step.do === 'raise') throw errorOf(step, lastError);
    lastError = await answer(step, tx, message);
  }
}

const callback = (event) => (outgoing) => obey(event, null, outgoing);

const finder = (name) => ({ headers }) => {
  if (headers[name] === 'throw') throw new Error('the header is unreadable');
  return headers[name];
};

function effectOf({ was_done: canAsk, lease, concurrency, per_second: perSecond, idempotency_window: window }) {
  if (!canAsk && !lease && !concurrency && !perSecond && !window) return callback('perform');
  return {
    perform: callback('perform'),
    wasDone: canAsk ? callback('was_done') : undefined,
    leaseMs: milliseconds(lease),
    concurrency,
    perSecond,
    idempotencyWindowMs: milliseconds(window),
  };
}

const newHandler = () => (tx, message) => obey('try', tx, message);

function create({ consumer, publishes, pool, options, relay, effects = {}, ...request }) {
  connections = new Pool({ max: pool.size ?? POOL_SIZE, query_timeout: milliseconds(pool.query_timeout) });
  library = LIBRARIES[pool.own_adapter ? 'own' : process.argv[2]](connections);
  settings = {
    slots: options.slots,
    schema: options.schema,
    fingerprint: options.fingerprint,
    timeLimitMs: milliseconds(options.time_limit),
    graceMs: milliseconds(options.grace),
    publishTimeoutMs: milliseconds(options.publish_timeout),
    publishConcurrency: options.publish_concurrency,
    polling: options.polling,
    maintain: options.maintain,
    publish: publishes ? callback('publish') : undefined,
    findId: request.find_id && finder(request.find_id),
    findKey: request.find_key && finder(request.find_key),
    effects: Object.fromEntries(Object.entries(effects).map(([name, each]) => [name, effectOf(each)])),
    logger: {
      info: (text) => emit('log', { level: 'info', text }),
      warn: (text) => emit('log', { level: 'warning', text }),
      error: (text) => emit('log', { level: 'error', text }),
    },
  };
  runner = relay ? new Relay(library.adapter, consumer, settings)
    : new Runner(library.adapter, consumer, newHandler(), settings);
}

function report({ what, source }) {
  if (what === 'error') runner.reportSourceError(new Error('broker is away'), source);
  else if (what === 'ready') runner.reportSourceReady(source);
  else runner.reportSourceWaiting(source);
}

function send(request, tx, message) {
  const { sender, destination = 'out', headers } = request;
  const [body, properties] = [bodyOf(request), readProperties(request)];
  if (!sender) return message.send(destination, body, headers, properties);
  return library.send(tx, sender, destination, body, { headers, properties, schema: settings.schema });
}

async function tryOnce(request) {
  const { outcome, sent } = await runner.tryOnce(...readMessage(request));
  return { outcome, sent: sent.map(writeMessage) };
}

const ownLoop = (consumer, options) =>
  new Inbox(library.adapter, consumer, { schema: settings.schema ?? 'In box', logger: settings.logger, pauseMs: 1, ...options });

async function processInOwnLoop(request) {
  const inbox = ownLoop(runner.consumer, { publish: settings.publish, ...request.on_path && { schema: undefined } });
  const { verdict } = await inbox.process(readMessage(request)[0], (tx, message) =>
    obey('try', tx, { ...message, send: (...outgoing) => inbox.send(tx, message, ...outgoing) }));
  return verdict;
}

async function act({ consumer, id, fails, returns }) {
  const { outcome } = await ownLoop(consumer).act({ id }, async () => {
    if (fails) throw new Error('planned');
    return returns;
  });
  return outcome;
}

function execute(tx, { statement, timeout }) {
  const running = library.execute(tx, statement);
  if (!timeout) return running;
  return Promise.race([running, sleep(milliseconds(timeout)).then(() => { throw new Error('the query timed out'); })]);
}

async function leaveTransaction({ statement }) {
  const client = await connections.connect();
  await client.query(`BEGIN; ${statement}`);
  client.release();
}

async function perform(request, tx, message) {
  const { call, wait } = request;
  switch (request.do) {
    case 'create': return create(request);
    case 'start': return runner.start({ wait });
    case 'stop': case 'status': return runner[request.do]();
    case 'handle': case 'receive': return runner[request.do](...readMessage(request));
    case 'run_due': return runner.runDue(milliseconds(request.seconds));
    case 'try_once': return tryOnce(request);
    case 'outbox_metrics': return renamed(runner.outboxMetrics(), snakeCase);
    case 'slots': return runner.slots;
    case 'report': return report(request);
    case 'start_rival':
      return new Runner(library.adapter, request.consumer ?? runner.consumer,
        request.same_code ? newHandler() : () => {}, settings).start();
    case 'start_relay': return new Relay(library.adapter, request.sender, settings).start();
    case 'transaction': return library.transact((own) => obey('transaction', own, null, { call }));
    case 'sql': return void await execute(tx, request);
    case 'branch': return void obey('branch', tx, message, {});
    case 'send': return send(request, tx, message);
    case 'act': return act(request);
    case 'process': return processInOwnLoop(request);
    case 'sweep': return ownLoop(runner.consumer, { publish: callback('publish') }).sweep(0);
    case 'spoil_commit': return void (tx.hooks.isSpoiled = true);
    case 'leave_transaction': return leaveTransaction(request);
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
  else if ('context' in request) context.run(request.context, answer, request);
  else answer(request);
});
