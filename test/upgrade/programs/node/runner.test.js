// What a runner takes from a program, and what it shows to it.
'use strict';

const assert = require('node:assert/strict');
const { AsyncLocalStorage } = require('node:async_hooks');
const { once } = require('node:events');
const { InvalidMessage, RunnerStopped, UsageError } = require('idem-inbox');
const { nothing, program, until } = require('./world');

program("the key and properties of a broker's own message mean nothing", async ({ runner, letters }) => {
  const tried = [];
  const consumer = runner((_, { id }) => {
    tried.push(id);
    if (id === 'fails') throw new Error();
  });
  const record = { key: Buffer.from('k'), properties: { type: 'paid', timestamp: 1 }, body: Buffer.of(1) };
  await consumer.handle({ ...record, id: 'fails' });
  await Promise.all([{ ...record, id: 'overtakes' }].map(consumer.handle, consumer));
  assert.deepEqual(tried, ['fails', 'overtakes']);
  assert.deepEqual((await letters())[0].headers, {});
});

for (const slots of [1, 3]) {
  program(`slots: ${slots}, callbacks run in order, in the caller's context`, async ({ runner }) => {
    const calls = new AsyncLocalStorage();
    const note = (step) => calls.getStore().push(step);
    const consumer = runner((_, { id, send }) => { note(id); return send('out', ''); }, {
      slots,
      publish: () => { note('publish'); },
      async observe(_, run) { note('before'); await run(); note('after'); },
    });
    await Promise.all([...'abcde'].map((id) => calls.run([], async () => {
      await consumer.handle({ id });
      assert.deepEqual(calls.getStore(), ['before', id, 'publish', 'after']);
    })));
  });

  program(`slots: ${slots}, each fate has its result and its log line`, async ({ runner, logged }) => {
    const errors = { fails: new Error('no stock'), invalid: new InvalidMessage('no title') };
    const results = [];
    const consumer = runner((_, { id }) => { if (errors[id]) throw errors[id]; }, {
      slots,
      async observe(call, run) {
        await run();
        if (call.operation === 'process') results.push(...call.results);
      },
    });
    for (const [message, result] of [
      [{ id: 'a', body: 'x' }, { verdict: 'ack', outcome: 'claimed' }],
      [{ id: 'a', body: 'x', redelivered: true }, { verdict: 'ack', outcome: 'duplicate' }],
      [{ id: 'a', body: 'y' }, { verdict: 'dead', outcome: 'mismatch' }],
      [{ id: 'fails' }, { verdict: 'dead', error: errors.fails }],
      [{ id: 'invalid' }, { verdict: 'dead', error: errors.invalid }],
      [{ id: 'b', redelivered: true }, { verdict: 'ack', outcome: 'received' }],
    ]) {
      assert.equal(await consumer.handle(message), undefined);
      assert.deepEqual(results.splice(0), [result]);
    }
    assert.deepEqual(logged, [
      "error consumer 'c', message 'a': stored as a mismatch: its id has been used with other content",
      "warn consumer 'c', message 'fails': stored for a retry (Error: no stock)",
      "error consumer 'c', message 'invalid': parked (InvalidMessage: no title)",
    ]);
  });

  program(`slots: ${slots}, all handlers may call receive() at once`, async ({ runner, insert, inserted }) => {
    let running = 0;
    const consumer = runner(async (tx, message) => {
      if (message.body === 'part') return insert(tx, message);
      running++;
      await until(() => running >= slots);
      return consumer.receive({ id: `${message.id}.1`, body: 'part' });
    }, { slots });
    await Promise.all([1, 2, 3].map((id) => consumer.handle({ id })));
    await until(async () => (await inserted()).length === 3);
  });
}

program('a message without an id is parked with its payload', async ({ runner, letters, logged }) => {
  await runner(nothing).handle({ id: null, body: 'Dune' });
  const [{ message_id: id, payload, error }] = await letters();
  assert.match(id, /^substitute:/);
  assert.equal(payload, 'Dune');
  assert.equal(error, 'id null: InvalidMessage: the message id is missing or is not text');
  assert.match(logged.join(), /^error consumer 'c', message '.*': parked/);
});

program('two runners may share a consumer, each with its own closure', async ({ runner, insert, inserted }) => {
  for (const id of ['a', 'b']) {
    const consumer = runner((tx, message) => insert(tx, message));
    await consumer.handle({ id });
    await consumer.handle({ id: 'both' });
  }
  assert.deepEqual(await inserted(), ['a', 'b', 'both']);
});

program("without a publisher, what was sent waits for another's sweep", async ({ runner, inbox, logged }) => {
  await runner((_, { send }) => send('out', 'x', { n: 1 })).handle({ id: 'a' });
  const published = [];
  await inbox({ publish: ({ headers }) => { published.push(headers); } }).sweep(0);
  assert.deepEqual([published, logged], [[{ n: 1 }], []]);
});

program('the signal tells the time limit from a shutdown', async ({ runner, letters }) => {
  const signals = [];
  const hang = (_, { signal }) => { signals.push(signal); return once(signal, 'abort'); };
  await runner(hang, { timeLimitMs: 100 }).handle({ id: 'slow' });
  const consumer = runner(hang, { graceMs: 0 });
  const refused = assert.rejects(consumer.handle({ id: 'cut' }), RunnerStopped);
  await until(() => signals.length === 2);
  await Promise.all([consumer.stop(), refused]);
  assert.deepEqual(signals.map(({ reason }) => reason.name), ['TimeoutError', 'RunnerStopped']);
  assert.deepEqual((await letters()).map(({ error }) => error),
    ['TimeoutError: the handler exceeded its time limit of 100 ms']);
});

program('each call rejects if the inbox is missing, and after stop()', async ({ runner }) => {
  const consumer = runner(nothing, { schema: 'missing' });
  const methods = ['start', 'ready', 'handle', 'receive'];
  for (const method of methods) await assert.rejects(consumer[method]({ id: 'a' }), UsageError);
  await consumer.stop();
  for (const method of methods) await assert.rejects(consumer[method]({ id: 'a' }), RunnerStopped);
});
