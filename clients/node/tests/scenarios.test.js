// Runs scenarios.json, whose format scenarios.sql describes.
'use strict';

const assert = require('node:assert/strict');
const { InvalidMessage, RetryLater, UsageError } = require('idem-inbox');
const { fromPool } = require('idem-inbox/pg');
const { ADAPTERS, newPool, testDrivers } = require('./drivers');
const { DATABASES } = require('./servers');
const scenarios = require('../../tests/packages/scenarios.json');

const ERRORS = {
  throw: () => new Error('planned failure'),
  refuse: () => Object.assign(new Error('connection refused'), { code: 'ECONNREFUSED' }),
  invalid: () => new InvalidMessage('planned failure'),
  later: () => new RetryLater(),
};

const toValue = (spec) => spec?.hex ? Buffer.from(spec.hex, 'hex') : spec?.uuid ?? spec;

function toMessage(spec) {
  const headers = Object.entries(spec.headers ?? {}).map(([name, value]) => [name, toValue(value)]);
  return { ...spec, id: toValue(spec.id), headers: spec.headers && Object.fromEntries(headers) };
}

/** The body, and the header h if there is one. */
function textOf({ body, headers }) {
  const h = headers?.h;
  return String(body) + (h === undefined ? '' : `|${Buffer.isBuffer(h) ? h.toString('hex') : h}`);
}

async function call(world, step, published) {
  if (step.enclosed) { // only a client can be in a transaction
    await world.execute('BEGIN');
    assert.throws(() => fromPool(world.other), UsageError);
    await world.execute('ROLLBACK');
    return ['refused'];
  }
  const inbox = world.inbox({
    maxWaitMs: step.max_wait,
    retryForMs: step.retry_for,
    attempts: step.attempts,
    fingerprint: step.fingerprint,
    publish(message) {
      if (step.publish) throw step.publish === 'invalid' ? ERRORS.invalid() : new Error('the broker is down');
      published.push(textOf(message));
    },
  });

  async function work(tx, message, execute) {
    await execute('INSERT INTO effect VALUES ($1)', [step.retry ? textOf(message) : String(message.body)]);
    for (const item of step.retry ?? message.work ?? []) {
      if (item in ERRORS) throw ERRORS[item]();
      if (item === 'send') await inbox.send(tx, message, 'out', message.body);
      else if (item === 'send null') await inbox.send(tx, message, 'out', null);
      else if (item === 'send headers') await inbox.send(tx, message, 'out', message.body, message.headers);
      else if (item.startsWith('swallow ')) await execute(item.slice(8)).catch(() => {});
      else await execute(world.expand(item));
    }
  }

  // Prisma cannot read the result of a function that returns void.
  const handler = (tx, message) => work(tx, message, async (text, values = []) => tx.$executeRawUnsafe
    ? tx.$executeRawUnsafe(text, ...values) : world.adapter.query(tx, text, values));
  if (step.retry) return [String(await inbox.retryDue(handler))];
  if (step.sweep) return [await inbox.sweep(0).then(String, () => 'error')];
  let results;
  if (step.batch) results = await inbox.processBatch(step.batch.map(toMessage), handler);
  else if (step.process) results = [await inbox.process(toMessage(step.process), handler)];
  else {
    results = [await inbox.act(toMessage(step.act), (message) => work(null, message, world.execute),
      'was_done' in step ? { wasDone: () => step.was_done } : {})];
  }
  return results.map(({ verdict, outcome, error }) => `${verdict} ${error ? 'error' : outcome}`);
}

function refused(error) {
  if (error instanceof UsageError) return ['refused'];
  throw error;
}

async function play(scenario, world) {
  const published = [];
  for (const step of scenario.steps) {
    if (step.other) {
      await world.execute(step.other);
      continue;
    }
    if (step.check) {
      assert.equal(await world.value(step.check), true, step.check);
      continue;
    }
    const [verdicts] = await Promise.all(
      [call(world, step, published).catch(refused), step.meanwhile && world.execute(step.meanwhile)]);
    assert.deepEqual(verdicts, step.expect);
    // Prisma returns a connection that died in COMMIT to its pool, where a pause would let it close.
    if (verdicts.includes('retry error')) await world.adapter.transaction(async () => {}).catch(() => {});
  }
  assert.deepEqual([await world.effects(), await world.dead(), published],
    [scenario.effects ?? [], scenario.dead ?? [], scenario.published ?? []]);
}

for (const scenario of scenarios.filter(({ only }) => only?.includes('node') ?? true)) {
  testDrivers(scenario.name, (world) => play(scenario, world));
}

// The guards of docs/start/production.md. The extension's are settings, and the portable edition's are in a table.
const GUARDS = {
  extension: { options: '-c idem_inbox.auto_register=off' },
  portable: {},
};
const GUARDED = Object.entries(ADAPTERS).flatMap(([name, adapt]) => Object.entries(GUARDS).map(
  ([edition, options]) => ({ name, edition, adapter: adapt(newPool(DATABASES[edition], options)) })));

for (const scenario of scenarios.filter(({ checklist }) => checklist)) {
  testDrivers(`under the checklist's guards, ${scenario.name}`, async (world) => {
    const guard = (isOn) => world.edition === 'portable'
      && world.execute(`UPDATE idem_setting SET auto_register = ${!isOn}`);
    await guard(true);
    try {
      await play(scenario, world);
    } finally {
      await guard(false);
    }
  }, GUARDED);
}
