// The publisher's memory of forbidden keys. A real broker is slow to refuse so many.
'use strict';

const assert = require('node:assert/strict');
const { EventEmitter } = require('node:events');
const { test } = require('node:test');
const { PublishingChannels } = require('../dist/sources/rabbitmq_channels.js');

test('only the last 1,000 forbidden keys are remembered', async () => {
  const sent = [];
  class RefusingChannel extends EventEmitter {
    publish(_exchange, key) {
      sent.push(key);
      setImmediate(() => this.emit('error', Object.assign(new Error('ACCESS_REFUSED'), { code: 403 })));
    }
  }
  const channels = new PublishingChannels(Promise.resolve({ createConfirmChannel: () => new RefusingChannel() }));
  for (const key of [...Array(1001).keys(), 1, 1000, 0]) {
    const message = { destination: String(key), properties: {} };
    await assert.rejects(channels.publish('events', message, 120_000), /ACCESS_REFUSED/);
  }
  // An unknown key is sent twice: on the shared channel, and then singly.
  assert.deepEqual(sent.slice(2 * 1001), ['1', '1000', '0', '0']);
});
