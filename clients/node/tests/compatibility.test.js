// Programs written for version 1.4 that use the names of newer members. They also pass on 1.4.
'use strict';

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { Inbox, Runner } = require('idem-inbox');
const { DRIVERS, deferred, nothing, testPool, throwing } = require('./drivers');

testPool("the key and properties of a broker's own message mean nothing", async (world) => {
  const { runner, execute, value } = world;
  await execute("SELECT idem_set_schedule($consumer, first => '10 min')");
  const tried = [];
  const consumer = runner((_, { id }) => {
    tried.push(id);
    if (id === 'fails') throw new Error();
  });
  const record = { key: Buffer.from('k'), properties: { type: 'paid', timestamp: 1 }, body: Buffer.of(1) };
  await consumer.handle({ ...record, id: 'fails' });
  await Promise.all([{ ...record, id: 'overtakes' }].map(consumer.handle, consumer));
  assert.deepEqual(tried, ['fails', 'overtakes']);
  assert.deepEqual(await value('SELECT headers FROM idem_dead_letters WHERE consumer = $consumer'), {});
});

testPool("messages keep their shapes, and take a program's own members", async ({ runner }) => {
  const seen = [];
  let id;
  await runner(async (_, message) => {
    message.key = 'own';
    seen.push(Object.keys(message).sort(), { ...message }.key);
    id = await message.send('out', 'x');
  }, { publish: (outgoing) => { seen.push(outgoing); } }).handle({ id: 'a' });
  assert.deepEqual(seen, [
    ['body', 'headers', 'id', 'key', 'send', 'signal', 'tryNumber'], 'own',
    { id, destination: 'out', body: Buffer.from('x'), headers: {} }]);
});

testPool('a subclass may have members of the same names', async ({ t, adapter, consumer }) => {
  class Service extends Runner {
    status = 'own';
    runtime = 'own';
    requireKeys = throwing(new Error());
    tryOnce = throwing(new Error());
  }
  const handled = deferred();
  const service = new Service(adapter, consumer, (_, { id }) => handled.resolve(id),
    { logger: { warn: nothing, error: nothing } });
  t.after(() => service.stop());
  await service.start(null);
  await service.receive({ id: 'a' });
  assert.deepEqual([await handled.promise, service.status], ['a', 'own']);
});

testPool('a handler may call act() with its own names in another inbox', async ({ runner, consumer }) => {
  const [, , elsewhere] = DRIVERS.find(([, database]) => database === 'portable');
  const inbox = new Inbox(elsewhere, consumer, { schema: 'In box' });
  let result;
  await runner(async (_, message) => { result = await inbox.act(message, nothing); }).handle({ id: 'a' });
  assert.deepEqual(result, { verdict: 'ack', outcome: 'claimed' });
});

test('a framework that counts the parameters of a hook finds none for a callback', () => {
  const { start, handle, receive } = Runner.prototype;
  assert.deepEqual([start.length, handle.length, receive.length], [0, 1, 1]);
});
