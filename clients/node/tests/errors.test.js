// Judges the nested errors of errors.json, as process() and the runner see them.
'use strict';

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { buildSync } = require('esbuild');
const own = require('idem-inbox');
const { DatabaseError } = require('pg');
const { OptimisticLockError } = require('sequelize');
const { nothing, testPool, throwing, until } = require('./drivers');
const { vectors } = require('../../tests/packages/errors.json');

const { InvalidMessage, RetryLater } = own;

const MAKERS = {
  plain: () => new Error('plain'),
  refused: () => Object.assign(new Error('refused'), { code: 'ECONNREFUSED' }),
  timeout: () => new DOMException('timeout', 'TimeoutError'),
  http: ({ status }) => Object.assign(new Error('http'), { response: { status } }),
  sql: ({ state }) => Object.assign(new DatabaseError('sql'), { severity: 'ERROR', code: state }),
  invalid: () => new InvalidMessage(),
  later: ({ after }) => new RetryLater('later', { afterMs: after * 1000 }),
  group: ({ errors }) => new AggregateError(errors.map(make)),
};

function make(spec) {
  return Object.assign(MAKERS[spec.type](spec), spec.cause && { cause: make(spec.cause) });
}

/** Returns whether the work was repeated after it had thrown the error once. */
async function isRepeated(error, run) {
  let calls = 0;
  await run(() => { if (++calls === 1) throw error; });
  return calls > 1;
}

testPool('process() judges nested errors', async ({ inbox, value }) => {
  async function judge(id, error) {
    const verdict = async (retryForMs) => (await inbox({ attempts: 1, retryForMs })
      .process({ id, body: 'x' }, throwing(error))).verdict;
    if (await verdict(300_000) === 'retry') {
      return await verdict(0) === 'retry' ? 'later' : 'transient';
    }
    const state = await value(
      `SELECT state FROM idem_attention WHERE consumer = $consumer AND message_id = '${id}'`);
    return { parked: 'invalid', retrying: 'failure' }[state];
  }

  await Promise.all(vectors.map(async ({ name, error, judgment, conflict = false }, id) => {
    const once = (handler) => inbox({ attempts: 1 }).process({ id: `once ${id}` }, handler);
    assert.equal(await isRepeated(make(error), once), conflict, name);
    assert.equal(await judge(id, make(error)), judgment, name);
  }));
});

testPool('the runner judges nested errors', async ({ runner, execute, value }) => {
  await execute("SELECT idem_set_schedule($consumer, first => '10 min')");
  await Promise.all(vectors.map(async (vector, id) => {
    const { name, error, judgment, after = 600, conflict = false } = vector;
    const once = (handler) => runner(handler).handle({ id });
    assert.equal(await isRepeated(make(error), once), conflict, name);
    if (conflict) return;
    const delay = await value(`SELECT round(extract(epoch FROM due_at - since) / 30)::int * 30
      FROM idem_attention WHERE consumer = $consumer AND message_id = '${id}'`);
    assert.equal(delay, judgment === 'invalid' ? null : after, name);
  }));
});

testPool("an ORM's optimistic conflict is repeated", async ({ runner }) => {
  const conflict = new OptimisticLockError({ modelName: 'book' });
  assert.ok(await isRepeated(conflict, (handler) => runner(handler).handle({ id: 'a' })));
});

testPool('a stored error keeps its name, its end and its letters', async ({ runner, value }) => {
  const error = new RangeError(`${'x'.repeat(3000)} ungültig\n`);
  error.toString = () => error.message;
  await runner(throwing(error)).handle({ id: 'a' });
  assert.match(await value('SELECT error FROM idem_attention WHERE consumer = $consumer'),
    /^RangeError: x+ \.\.\. x+ ungültig\\u000a$/);
});

testPool('a message whose findId has failed is parked with its own id in the error', async ({ runner, value }) => {
  await runner(nothing, { findId: throwing(new Error('no tenant')) }).handle({ id: 'order-1042', body: '' });
  assert.match(await value('SELECT error FROM idem_attention WHERE consumer = $consumer'),
    /^id 'order-1042': .*no tenant/);
});

/** Returns another copy of the package, as a handler's own minified bundle has it. */
function loadCopy() {
  const [{ text }] = buildSync({
    entryPoints: [require.resolve('idem-inbox')], bundle: true, minify: true, platform: 'node', write: false,
  }).outputFiles;
  const module = { exports: {} };
  new Function('module', 'exports', 'require', text)(module, module.exports, require);
  return module.exports;
}

test("instanceof accepts another copy's errors, and nothing else", () => {
  const copy = loadCopy();
  const names = ['InvalidMessage', 'RetryLater', 'RunnerStopped', 'UnstorableMessage', 'UsageError'];
  for (const name of names) {
    assert.notEqual(copy[name], own[name]);
    assert.deepEqual(names.filter((each) => new copy[name]() instanceof own[each]), [name]);
    for (const other of [null, name, Object.assign(new Error(), { name })]) assert.ok(!(other instanceof own[name]));
  }
  class Throttled extends RetryLater {}
  assert.ok(new Throttled() instanceof Throttled && new Throttled() instanceof copy.RetryLater);
  assert.ok(!(new RetryLater() instanceof Throttled));
});

testPool("a runner obeys another copy's errors", async ({ runner, listed }) => {
  const copy = loadCopy();
  let calls = 0;
  const consumer = runner(async (_, { id, send }) => {
    if (id === 'malformed') throw new copy.InvalidMessage('no total');
    await send('charge', '');
  }, { effects: { charge() { if (++calls === 1) throw new copy.RetryLater('busy', { afterMs: 1 }); } } });
  await consumer.start();
  for (const id of ['malformed', 'order']) await consumer.handle({ id, body: '' });
  await until(() => calls === 2);
  assert.equal((await listed()).malformed, 'parked');
});
