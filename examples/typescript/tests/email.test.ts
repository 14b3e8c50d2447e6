// These tests need no database.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { emailEffect } from '../src/email.js';

const { perform } = emailEffect('http://127.0.0.1/emails', 'token');

for (const [status, name] of [[429, 'RetryLater'], [422, 'InvalidMessage'], [504, 'Error']] as const) {
  test(`the status ${status} raises ${name}`, async (t) => {
    t.mock.method(globalThis, 'fetch', async () => new Response(null, { status }));
    await assert.rejects(perform({ body: Buffer.from('{}'), idempotencyKey: 'key' }), { name });
  });
}
