// Handlers that enter their tenant's schema or role for the rest of the transaction.
'use strict';

const assert = require('node:assert/strict');
const { testDrivers, throwing, verdicts } = require('./drivers');

/** Returns the statement that enters a role with no access to the inbox. */
async function createTenant({ consumer, execute }) {
  await execute(`CREATE ROLE "${consumer}" ROLE app;
    GRANT INSERT ON effect, at_commit TO "${consumer}"`);
  return `SET LOCAL ROLE "${consumer}"`;
}

/** A deferred trigger records whether the commit runs under the tenant's role. */
function work({ adapter }, enter) {
  return async (tx) => {
    await adapter.query(tx, enter, []);
    await adapter.query(tx, 'INSERT INTO public.at_commit VALUES ($1)',
      ["INSERT INTO public.effect VALUES (current_user <> 'app')"]);
  };
}

testDrivers('a handler may switch its role', async (world) => {
  const { inbox, execute, effects } = world;
  const handler = work(world, await createTenant(world));
  await inbox().process({ id: 'letter', body: 'x' }, throwing(new Error()));
  await execute('SELECT idem_replay($consumer)');
  const results = [
    await inbox().process({ id: 'a' }, handler),
    ...await inbox().processBatch([{ id: 'b' }, { id: 'c' }], handler),
    await inbox().process({ stream: 's', position: 0, after: null }, handler),
    await inbox().act({ id: "d'\\$1?" }, () => {}, { onDone: handler }),
  ];
  assert.deepEqual(verdicts(results), Array(5).fill('ack'));
  assert.equal(await inbox().retryDue(handler), 1);
  await world.runner(handler).handle({ id: 'e' });
  assert.deepEqual(await effects(), Array(7).fill('true'));
});

testDrivers('a handler may switch its search path, and still send', async (world) => {
  const { adapter, inbox, effects } = world;
  const published = [];
  const onPath = {
    ...adapter,
    transaction: (job) => adapter.transaction(async (tx) => {
      await adapter.query(tx, 'SET LOCAL search_path = "In box"', []);
      return job(tx);
    }),
  };
  const publish = ({ body }) => void published.push(body);
  const sender = inbox({ schema: undefined, publish }, onPath);
  async function handler(tx, message) {
    await work(world, 'SET LOCAL search_path = public')(tx);
    await sender.send(tx, message, 'out', null);
  }
  const results = [
    await sender.process({ id: 'a' }, handler),
    await sender.act({ id: 'b' }, () => {}, { onDone: handler }),
  ];
  await world.runner(handler, { publish }, onPath).handle({ id: 'c' });
  assert.deepEqual([verdicts(results), published], [['ack', 'ack'], [null, null, null]]);
  assert.deepEqual(await effects(), Array(3).fill('false'));
});
