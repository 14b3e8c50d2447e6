// The contract suite cannot test this, because no call is quick on a busy machine.
'use strict';

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { Crowding } = require('../dist/outbox/crowding.js');

test('only failures of a second or more crowd the slots', (t) => {
  for (const [tookMs, crowds] of [[999, false], [1000, true]]) {
    const writeOnce = t.mock.fn();
    const crowding = new Crowding('email', 1, 30_000, { writeOnce });
    for (let count = 0; count < 100; count++) crowding.addFailure(tookMs);
    assert.deepEqual([crowding.isTakenOver, writeOnce.mock.callCount() > 0], [crowds, crowds]);
  }
});
