// The rule for the warning about crowded slots, and which calls count, on a clock that the test sets.
'use strict';

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { RunnerLog } = require('../dist/messages/events.js');
const { CrowdingWarning } = require('../dist/outbox/crowding_warning.js');
const { testPool, until } = require('./drivers');

/** Each failure has the second at which it ends, the seconds that it took, and its effect. */
const CASES = [
  ['one long call in each slot', [[600, 600], [600, 600]], 0],
  ['exactly half a minute for each slot', [[20, 20], [20, 20], [40, 20]], 0],
  ['more than that, however often', [[20, 20], [20, 20], [40, 20], [79, 1], [79, 20]], 1],
  ['failures of two minutes', [[20, 20], [20, 20], [40, 20], [80, 20]], 0],
  ['failures of two effects', [[30, 30], [30, 30], [60, 30, 'sms']], 0],
];

for (const [title, failures, warnings] of CASES) {
  test(`two slots ${warnings ? 'warn once' : 'do not warn'} of ${title}`, (t) => {
    const warn = t.mock.fn();
    const crowding = new CrowdingWarning(2, new RunnerLog('orders', { warn }));
    let now;
    t.mock.method(performance, 'now', () => now);
    for (const [endedAt, seconds, effect = 'email'] of failures) {
      now = 1000 * endedAt;
      crowding.addFailure(effect, 1000 * seconds);
    }
    assert.equal(warn.mock.callCount(), warnings);
  });
}

/** Each call takes 16 seconds, so the second that counts exceeds a slot's share. */
const CALLS = [
  ["an effect's slow failures", 'email', ['fails', 'fails'], 1],
  ["an effect's slow successes", 'email', ['works', 'works'], 0],
  ["a publisher's slow failures", 'out', ['fails', 'fails'], 0],
];

for (const [title, destination, calls, warnings] of CALLS) {
  testPool(`${title} stay in the slot, ${warnings ? 'with' : 'without'} a warning`, async (world) => {
    const { t, execute, logged, value } = world;
    const realNow = performance.now.bind(performance);
    let [skippedMs, quickCalls, wasLeased] = [0, 0];
    t.mock.method(performance, 'now', () => realNow() + skippedMs);
    async function call({ id, body }) {
      wasLeased = await value(`SELECT taken IS TRUE FROM idem_outbox WHERE id = '${id}'`);
      if (String(body) === 'quick') quickCalls++;
      else skippedMs += 16_000;
      if (String(body) === 'fails') throw new Error('timed out');
    }
    await execute("SELECT idem_set_schedule($consumer, '1 hour', '1 hour')");
    const runner = world.runner((_tx, message) => message.send(destination, message.body),
      { slots: 1, publishTimeoutMs: 600_000, publish: call, effects: { email: call } });
    for (const [number, body] of calls.entries()) {
      await runner.handle({ id: `slow ${number}`, body });
      assert.equal(wasLeased, false);
      // After a slow failure, the dispatcher has the destination until a call succeeds.
      await runner.handle({ id: `quick ${number}`, body: 'quick' });
      await until(async () => quickCalls > number && await value(`SELECT count(*) = 0 FROM idem_outbox
        JOIN idem_consumer USING (consumer_id) WHERE name = $consumer AND error IS NULL`));
    }
    await runner.handle({ id: 'last', body: 'quick' });
    assert.deepEqual([quickCalls, wasLeased], [calls.length + 1, false]);
    assert.equal(logged.filter((line) => line.includes('crowding the slots')).length, warnings);
  });
}
