// An Inbox, alone and together with a runner.
'use strict';

const assert = require('node:assert/strict');
const { Inbox, InvalidMessage, RetryLater } = require('idem-inbox');
const { nothing, program, throwing, until } = require('./world');

const CLAIMED = { verdict: 'ack', outcome: 'claimed' };

program('an inbox gives its publisher what the handler has sent', async ({ adapter, name }) => {
  const published = [];
  const inbox = new Inbox(adapter, name, {
    publish: ({ id, destination, body, headers }) => { published.push({ id, destination, body, headers }); },
  });
  const headers = { key: 'k', properties: { type: 't' }, note: '$idem_send', raw: Buffer.of(255) };
  const { value: id } = await inbox.process({ id: 'a' },
    (tx, message) => inbox.send(tx, message, 'out', 'x', headers));
  assert.deepEqual(published, [{ id, destination: 'out', body: Buffer.from('x'), headers }]);
});

program("an error's text is stored with its cause, and keeps its beginning", async ({ inbox, letters }) => {
  const errors = [new InvalidMessage('bad', { cause: new TypeError('no title') }), new Error('x'.repeat(5000))];
  for (const [id, error] of errors.entries()) {
    assert.deepEqual(await inbox().process({ id }, throwing(error)), { verdict: 'dead', error });
  }
  const [wrapped, long] = await letters();
  assert.equal(wrapped.error, 'TypeError: no title; InvalidMessage: bad');
  assert.match(long.error, /^Error: x{500}/);
});

program('an optimistic conflict is repeated while the version advances', async ({ inbox }) => {
  let version = 0;
  assert.deepEqual(await inbox({ attempts: 1 }).process({ id: 'a' }, () => {
    if (++version > 4) return;
    throw Object.assign(new Error(), { name: 'SequelizeOptimisticLockError', where: { id: 1, version } });
  }), CLAIMED);
});

program('a redelivery need not wait for its stored copy', async ({ inbox, insert, inserted }) => {
  const consumer = inbox({ retryForMs: Infinity });
  assert.equal((await consumer.process({ id: 'a' }, throwing(new RetryLater()))).verdict, 'retry');
  assert.equal(await consumer.retryDue(insert), 0);
  assert.deepEqual(await consumer.process({ id: 'a' }, insert), CLAIMED);
  assert.deepEqual(await inserted(), ['a']);
});

program("act() outside a handler reports that handler's message as busy", async ({ runner, inbox }) => {
  const other = inbox({ maxWaitMs: 0 });
  let finish;
  const handled = runner(() => new Promise((resolve) => { finish = resolve; })).handle({ id: 'a' });
  await until(() => finish);
  assert.deepEqual(await other.act({ id: 'a' }, nothing).finally(finish), { verdict: 'retry', outcome: 'busy' });
  await handled;
});
