// Runs scenarios.json, whose format scenarios.sql describes.
'use strict';

const assert = require('node:assert/strict');
const { UsageError } = require('idem-inbox');
const { fromPool } = require('idem-inbox/pg');
const { testDrivers } = require('./drivers');
const scenarios = require('../scenarios.json');

function toMessage(spec) {
  if (spec.id?.hex) return { ...spec, id: Buffer.from(spec.id.hex, 'hex') };
  return spec.id?.uuid ? { ...spec, id: spec.id.uuid } : spec;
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
    publish({ body }) {
      if (step.publish === 'fails') throw new Error('the broker is down');
      published.push(body.toString());
    },
  });

  async function work(tx, message, execute) {
    await execute('INSERT INTO effect VALUES ($1)', [message.body]);
    for (const item of message.work ?? []) {
      if (item === 'throw') throw new Error('planned failure');
      if (item === 'send') await inbox.send(tx, message, 'out', message.body);
      else if (item.startsWith('swallow ')) await execute(item.slice(8)).catch(() => {});
      else await execute(world.expand(item));
    }
  }

  const handler = (tx, message) => work(
    tx, message, async (text, values = []) => world.adapter.query(tx, text, values));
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

for (const scenario of scenarios.filter(({ only }) => only?.includes('node') ?? true)) {
  testDrivers(scenario.name, async (world) => {
    const published = [];
    for (const step of scenario.steps) {
      if (step.other) {
        await world.execute(step.other);
        continue;
      }
      const [verdicts] = await Promise.all(
        [call(world, step, published).catch(refused), step.meanwhile && world.execute(step.meanwhile)]);
      assert.deepEqual(verdicts, step.expect);
    }
    assert.deepEqual([await world.effects(), await world.dead(), published],
      [scenario.effects ?? [], scenario.dead ?? [], scenario.published ?? []]);
  });
}
