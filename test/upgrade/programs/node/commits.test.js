// Programs that send a COMMIT or ROLLBACK of their own, and lose nothing by it.
'use strict';

const assert = require('node:assert/strict');
const { fromKysely } = require('idem-inbox/kysely');
const { Kysely, PostgresDialect } = require('kysely');
const { nothing, program } = require('./world');

/** As in Knex, a commit resolves the transaction at once, and later queries are refused. */
function committingEarly(inner) {
  return {
    query: (tx, text, values) => tx.query(text, values),
    transaction(work) {
      let isComplete = false;
      const committed = inner.transaction((client) => new Promise((resolve, reject) => {
        work({
          query: (...query) => isComplete ? Promise.reject(new Error('already complete')) : client.query(...query),
          commit() {
            isComplete = true;
            resolve();
            return committed;
          },
        }).then(resolve, reject);
      }));
      return committed;
    },
  };
}

program('a handler may end with a commit if its adapter hides that', async (world) => {
  const adapter = committingEarly(world.adapter);
  const inbox = world.inbox({}, adapter);
  async function handler(tx, message) {
    await world.insert(tx, message);
    await tx.commit();
  }
  const claimed = { verdict: 'ack', outcome: 'claimed' };
  assert.deepEqual(await inbox.process({ id: 'a' }, handler), claimed);
  assert.deepEqual(await inbox.act({ id: 'b' }, nothing, { onDone: handler }), claimed);
  await world.runner(handler, {}, adapter).handle({ id: 'c' });
  assert.deepEqual([await world.inserted(), await world.letters()], [[...'abc'], []]);
});

program('a savepoint may be rolled back, and a pool may roll back around each transaction', async (world) => {
  const pool = world.newPool();
  pool.on('connect', (client) => {
    const query = client.query.bind(client);
    client.query = async (text, values) => {
      if (text === 'begin') await query('ROLLBACK');
      const result = await query(text, values);
      if (text === 'commit') await query('ROLLBACK');
      return result;
    };
  });
  const adapter = fromKysely(new Kysely({ dialect: new PostgresDialect({ pool }) }), pool);
  const { outcome } = await world.inbox({}, adapter).process({ id: 'a' }, async (tx) => {
    for (const text of [`INSERT INTO ${world.name} VALUES ('a')`, 'SAVEPOINT s', 'ROLLBACK TO s']) {
      await adapter.query(tx, text, []);
    }
  });
  assert.deepEqual([outcome, await world.inserted()], ['claimed', ['a']]);
});

program('a test may roll each transaction back, by throwing inside it', async (world) => {
  const undo = new Error('undo');
  const inbox = world.inbox({}, {
    query: (...query) => world.adapter.query(...query),
    async transaction(work) {
      let result;
      await assert.rejects(world.adapter.transaction(async (tx) => {
        result = await work(tx);
        throw undo;
      }), undo);
      return result;
    },
  });
  const { outcome } = await inbox.process({ id: 'a' }, (tx, message) => world.insert(tx, message));
  assert.deepEqual([outcome, await world.inserted()], ['claimed', []]);
});
