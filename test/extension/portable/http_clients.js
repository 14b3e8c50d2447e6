// Runs the JavaScript of docs/sql/plpgsql.md with the real clients of Supabase and Neon, on the portable edition.
// They call a stand-in on loopback, which runs each request as one transaction. 203_plpgsql.pl tests the page's SQL.
'use strict';

const assert = require('node:assert/strict');
const { once } = require('node:events');
const { readFileSync, writeFileSync } = require('node:fs');
const { createServer } = require('node:http');
const { json } = require('node:stream/consumers');
const { after, before, test } = require('node:test');
const { Client, Pool } = require('pg');
const { example } = require('../../../clients/node/tests/manual.js');

const PAGE = 'docs/sql/plpgsql.md';
const database = 'http_clients';
const roleOfKey = { 'secret-key': 'app', 'public-key': 'anon' };

const owner = new Pool({ database, user: 'shop' });
const authenticator = new Pool({ database, user: 'authenticator' });
const server = createServer(serve);
let losesAnswer = false;
let hasRoute = true;

// As PostgREST does, this switches to the key's role, and passes the arguments by name.
async function answerRpc(request, values) {
  const name = request.url.replace('/rest/v1/rpc/', '');
  const named = Object.keys(values).map((key, i) => `${key} => $${i + 1}`);
  const connection = await authenticator.connect();
  try {
    await connection.query(`BEGIN; SET LOCAL ROLE ${roleOfKey[request.headers.apikey]}`);
    const { rows } = await connection.query(`SELECT public.${name}(${named.join()}) AS result`, Object.values(values));
    await connection.query('COMMIT');
    return rows[0].result;
  } catch (error) {
    await connection.query('ROLLBACK');
    throw error;
  } finally {
    connection.release();
  }
}

// Neon's driver asks for each row as an array of texts.
async function answerSql({ query, params }) {
  const { fields, rows } = await owner.query({
    text: query, values: params, rowMode: 'array', types: { getTypeParser: () => String },
  });
  return { fields, rows };
}

async function serve(request, response) {
  const body = await json(request);
  if (!hasRoute) return void response.writeHead(404).end();
  let answer;
  try {
    answer = await (request.url === '/sql' ? answerSql(body) : answerRpc(request, body));
  } catch (error) {
    response.statusCode = 400;
    answer = { code: error.code, message: error.message };
  }
  if (losesAnswer) response.destroy();
  else response.setHeader('Content-Type', 'application/json').end(JSON.stringify(answer));
}

// The page's file for a client. The variant keeps modules with different settings apart.
function load(client, variant = 'page', change = (text) => text) {
  const file = `${__dirname}/${client}-${variant}.mjs`;
  writeFileSync(file, change(example(PAGE, client) + example(PAGE, `${client}-maintenance`)));
  return import(file);
}

async function value(sql) {
  const { rows } = await owner.query({ text: sql, rowMode: 'array' });
  return rows[0][0];
}

async function countReserved(deliver) {
  await owner.query('UPDATE stock SET reserved = 0');
  await deliver();
  return value('SELECT reserved FROM stock');
}

async function install() {
  const administrator = new Client();
  await administrator.connect();
  await administrator.query(`CREATE ROLE shop LOGIN; CREATE ROLE app; CREATE ROLE anon;
                             CREATE ROLE authenticator LOGIN NOINHERIT IN ROLE app, anon`);
  await administrator.query(`CREATE DATABASE ${database} OWNER shop`);
  await administrator.end();

  const edition = readFileSync(`${__dirname}/../../../portable/idem_inbox.sql`, 'utf8');
  await owner.query(example('docs/start/production.md', 'install-portable').replace(/^-- the text of .*/m, () => edition));
  await owner.query(example('docs/start/production.md', 'application'));
  await owner.query("CREATE TABLE stock AS SELECT 'Dune' AS title, 0 AS reserved");
  await owner.query(example(PAGE, 'function') + example(PAGE, 'maintenance'));
}

before(async () => {
  await install();
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const origin = `http://127.0.0.1:${server.address().port}`;

  // Whatever a client's defaults are, no request leaves for another address.
  const { fetch } = globalThis;
  globalThis.fetch = (url, options) => {
    assert.equal(new URL(url).origin, origin);
    return fetch(url, options);
  };
  globalThis.WebSocket ??= class {}; // Node.js 20 has none, and Supabase's client wants one even if it never uses it
  (await import('@neondatabase/serverless')).neonConfig.fetchEndpoint = `${origin}/sql`;
  Object.assign(process.env, {
    SUPABASE_URL: origin, SUPABASE_SECRET_KEY: 'secret-key', DATABASE_URL: `postgresql://shop:unused@127.0.0.1/${database}`,
  });
});

after(async () => {
  server.close();
  server.closeAllConnections();
  await Promise.all([owner.end(), authenticator.end()]);
});

for (const client of ['supabase', 'neon']) {
  test(`${client}: one of eight concurrent copies does the work`, async () => {
    const { reserve } = await load(client);
    assert.equal(await countReserved(async () => {
      const ran = await Promise.all(Array.from({ length: 8 }, () => reserve(`${client}-1`, 'Dune', 2)));
      assert.deepEqual(ran.sort(), [...Array(7).fill(false), true]);
    }), 2);
  });

  test(`${client}: a failure is thrown, and leaves the id unused`, async () => {
    const { reserve } = await load(client);
    assert.equal(await countReserved(async () => {
      await assert.rejects(reserve(`${client}-2`, 'Emma', 2), { code: 'P0001' });
      assert.equal(await reserve(`${client}-2`, 'Dune', 2), true);
    }), 2);
  });

  test(`${client}: a lost answer is thrown, and the retry is a duplicate`, async () => {
    const { reserve } = await load(client);
    assert.equal(await countReserved(async () => {
      losesAnswer = true;
      await assert.rejects(reserve(`${client}-3`, 'Dune', 2), /fetch failed/).finally(() => { losesAnswer = false; });
      assert.equal(await reserve(`${client}-3`, 'Dune', 2), false);
    }), 2);
  });

  test(`${client}: a gateway's empty 404 is thrown`, async (t) => {
    const { reserve, maintainInbox } = await load(client);
    hasRoute = false;
    t.after(() => { hasRoute = true; });
    await assert.rejects(reserve(`${client}-4`, 'Dune', 2));
    await assert.rejects(maintainInbox());
  });

  test(`${client}: a damaged id is refused`, async () => {
    const { reserve } = await load(client);
    for (const id of [2 ** 63, 'order-\ufffd', 'order-\ud800']) await assert.rejects(reserve(id, 'Dune', 2), /is damaged/);
  });

  test(`${client}: one run of the job removes more than a batch`, async () => {
    const { maintainInbox } = await load(client);
    await owner.query("SELECT count(inbox.idem_import(gen_random_uuid(), 'inventory')) FROM generate_series(1, 25000)");
    await owner.query("SELECT inbox.idem_age('1 year')");
    assert.equal(await value("SELECT pg_relation_size('inbox.idem_record') > pg_size_bytes('2 MB')"), true);
    await maintainInbox();
    assert.equal(await value('SELECT count(*)::int FROM inbox.idem_inbox'), 0);
  });
}

test('supabase: the public key is refused', async () => {
  const { reserve, maintainInbox } = await load('supabase', 'visitor',
    (text) => text.replace('process.env.SUPABASE_SECRET_KEY', "'public-key'"));
  await assert.rejects(reserve('visitor', 'Dune', 2), { code: '42501' });
  await assert.rejects(maintainInbox(), { code: '42501' });
});
