// The rule for the warning about crowded slots, on a clock that the test sets.
'use strict';

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { RunnerLog } = require('../dist/messages/events.js');
const { CrowdingWarning } = require('../dist/outbox/crowding_warning.js');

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
