// The drivers that the tests run on, and a second session to watch them.
'use strict';

const { randomUUID } = require('node:crypto');
const { once } = require('node:events');
const { connect, createServer } = require('node:net');
const { after, test } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');
const { drizzle } = require('drizzle-orm/node-postgres');
const { Inbox, Runner } = require('idem-inbox');
const { fromDrizzle } = require('idem-inbox/drizzle');
const { fromKysely } = require('idem-inbox/kysely');
const { fromPool } = require('idem-inbox/pg');
const { fromPrisma } = require('idem-inbox/prisma');
const { CamelCasePlugin, Kysely, ParseJSONResultsPlugin, PostgresDialect } = require('kysely');
const { Client, Pool } = require('pg');
const { newPrisma } = require('./prisma');
const { BOUNCER, DATABASES } = require('./servers');

function newPool(database, options) {
  const pool = new Pool({ database, user: 'app', ...options });
  after(() => pool.end());
  return pool;
}

/** Each makes an adapter from a pool. */
const ADAPTERS = {
  pg: fromPool,
  Drizzle: (pool) => fromDrizzle(drizzle(pool)),
  Kysely: (pool) => fromKysely(new Kysely({
    dialect: new PostgresDialect({ pool }),
    plugins: [new CamelCasePlugin(), new ParseJSONResultsPlugin()],
  }), pool),
  Prisma: (pool) => fromPrisma(newPrisma(pool), { maxWait: 60_000, timeout: 120_000 }),
};

/** An adapter as a user would write it, which hides its connections from the package. */
function ownAdapter(pool) {
  pool.on('error', nothing).on('connect', (client) => client.on('error', nothing));
  return {
    async transaction(work) {
      const client = await pool.connect();
      try {
        await client.query('BEGIN');
        const result = await work(client);
        await client.query('COMMIT');
        return result;
      } catch (error) {
        await client.query('ROLLBACK');
        throw error;
      } finally {
        client.release();
      }
    },
    query: (client, text, values) => client.query(text, values),
  };
}

function driver(library, edition, bouncer) {
  const adapter = ADAPTERS[library](newPool(DATABASES[edition], bouncer));
  return { name: bouncer ? `${library} behind PgBouncer` : library, edition, adapter };
}

/** Without a PgBouncer, all of them connect directly. */
const DRIVERS = [
  driver('pg', 'extension'),
  driver('pg', 'portable', BOUNCER),
  driver('Drizzle', 'portable'),
  driver('Kysely', 'extension', BOUNCER),
  driver('Prisma', 'extension', BOUNCER),
];

/** Runs the body on each driver, with a new consumer. */
function testDrivers(title, body, drivers = DRIVERS, testOptions = {}) {
  for (const { name, edition, adapter } of drivers) {
    test(`${name}, ${edition}: ${title}`, testOptions, async (t) => {
      const database = DATABASES[edition];
      const consumer = randomUUID();
      const other = new Client({ database });
      await other.connect();
      const runners = [];
      t.after(async () => {
        await Promise.all(runners.map((runner) => runner.stop()));
        await other.end();
      });
      const expand = (text) => text.replaceAll('$consumer', `'${consumer}'`);
      const execute = (text, values) => other.query({ text: expand(text), values, rowMode: 'array' });
      const value = async (text) => (await execute(text)).rows[0][0];
      await execute("SELECT start_scenario(), idem_register($consumer, owner => 'app')");
      const logged = [];
      const logger = { warn: (text) => logged.push(`warn ${text}`), error: (text) => logged.push(`error ${text}`) };
      await body({
        t, adapter, edition, database, consumer, other, expand, execute, value, logged,
        inbox: (options, own = adapter) => new Inbox(
          own, consumer, { schema: 'In box', pauseMs: 0, logger, ...options }),
        runner(handler, options, own = adapter) {
          runners.push(new Runner(own, consumer, handler, { logger, graceMs: 0, ...options }));
          return runners.at(-1);
        },
        /** The state of each listed message, by its id. */
        listed: () => value(`SELECT coalesce(jsonb_object_agg(
          regexp_replace(message_id, '^substitute:.*', 'substitute'),
          coalesce(state, reason)), '{}')
          FROM idem_attention WHERE consumer = $consumer`),
        effects: () => value('SELECT effects()'),
        dead: () => value('SELECT dead($consumer)'),
      });
    });
  }
}

/** For what depends on neither the driver nor the edition. */
const testPool = (title, body, testOptions) => testDrivers(title, body, DRIVERS.slice(0, 1), testOptions);

const nothing = () => {};
const throwing = (error) => () => { throw error; };
const verdicts = (results) => results.map(({ verdict }) => verdict);

function deferred() {
  let resolve;
  const promise = new Promise((settle) => { resolve = settle; });
  return { promise, resolve };
}

const never = () => new Promise(nothing);

async function until(condition) {
  const deadline = Date.now() + 120_000;
  while (!await condition()) {
    if (Date.now() > deadline) throw new Error(`timed out: ${condition}`);
    await sleep(10);
  }
}

/** Forwards connections to an address of net.connect(). It can be switched off, or fall silent. */
async function startRelay(t, target, address = { host: '127.0.0.1', port: 0 }) {
  const sockets = new Set();
  let isUp = true;
  let answersNew = true;
  const relay = createServer({ allowHalfOpen: true }, (near) => {
    if (!isUp) return near.destroy();
    if (!answersNew) return sockets.add(near.on('error', nothing));
    const far = connect(target);
    for (const [socket, peer] of [[near, far], [far, near]]) {
      sockets.add(socket.setNoDelay().on('error', () => peer.destroy()));
    }
    return near.pipe(far).pipe(near);
  }).listen(address);
  await once(relay, 'listening');
  function setUp(up) {
    isUp = up;
    for (const socket of sockets) socket.destroy();
  }
  t.after(() => { setUp(false); relay.close(); });
  return {
    port: relay.address().port,
    setUp,
    answerNew(answers) { answersNew = answers; },
    /** The open connections stay open, but carry nothing. */
    silence() { for (const socket of sockets) socket.unpipe(); },
    /** Like a firewall that has forgotten the open connections, it closes each when it is used. */
    forget() {
      for (const socket of sockets) socket.unpipe().once('data', () => socket.destroy()).resume();
    },
  };
}

module.exports = {
  ADAPTERS, DRIVERS, deferred, never, newPool, nothing, ownAdapter, startRelay, testDrivers, testPool,
  throwing, until, verdicts,
};
