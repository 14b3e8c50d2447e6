// Optimistic conflicts are repeated only while a repeat can help.
'use strict';

const assert = require('node:assert/strict');
const { DataTypes, OptimisticLockError, Sequelize } = require('sequelize');
const { testPool } = require('./drivers');
const { SUPERUSER } = require('./servers');

/** Returns how often process() and a runner call the handler, which gets the number of the call. */
async function countRuns({ inbox, runner, execute }, id, handler) {
  const runs = [0, 0];
  await execute("SELECT idem_set_schedule($consumer, first => '1 h', longest => '1 h')");
  await inbox().process({ id: `${id} 1`, body: 'x' }, () => handler(++runs[0]));
  await runner(() => handler(++runs[1])).handle({ id: `${id} 2`, body: 'x' });
  return runs;
}

const named = (name, message) => Object.assign(new Error(message), { name });
const mismatch = (expected, actual) => named('OptimisticLockVersionMismatchError',
  `The optimistic lock on entity Book failed, version ${expected} was expected, but is actually ${actual}.`);

testPool('a row that is gone is a failure, not a conflict', async (world) => {
  const sequelize = new Sequelize(world.database, SUPERUSER, null, {
    dialect: 'postgres', host: process.env.PGHOST, port: process.env.PGPORT, logging: false,
  });
  const Book = sequelize.define('gone_book', { title: DataTypes.TEXT }, { version: true });
  world.t.after(() => Book.drop().finally(() => sequelize.close()));
  await Book.sync();
  const update = () => Book.build({ id: 7, version: 3 }, { isNewRecord: false, raw: true })
    .update({ title: 'Dune' });
  assert.deepEqual(await countRuns(world, 'a', update), [4, 2]);
  assert.deepEqual(await world.listed(), { 'a 1': 'retrying', 'a 2': 'retrying' });
});

testPool("TypeORM's errors that no repeat can fix are failures", async (world) => {
  assert.deepEqual(await countRuns(world, 'a', () => { throw mismatch(1, 2); }), [4, 2]);
  const misuse = named('OptimisticLockCanNotBeUsedError');
  assert.deepEqual(await countRuns(world, 'b', () => { throw misuse; }), [3, 1]);
});

testPool('a conflict is repeated while the version changes, is yet to come, or is unknown', async (world) => {
  const makers = [
    (version) => new OptimisticLockError({ modelName: 'book', where: { id: 7n, version } }),
    (version) => mismatch(version, version + 1),
    () => mismatch(10, 9),
    () => new OptimisticLockError({ modelName: 'book', where: {} }),
  ];
  for (const [id, make] of makers.entries()) {
    assert.deepEqual(await countRuns(world, id, (run) => { if (run < 6) throw make(run); }), [6, 6]);
  }
  assert.deepEqual(await world.listed(), {});
});
