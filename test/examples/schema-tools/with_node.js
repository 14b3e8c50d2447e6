// with_node.js mikroorm|drizzle|kysely migrate FILE, or update [SETTING]
//
// migrate runs the file as a migration. update makes the database match a model with one table;
// Kysely has no such command.
'use strict';

const { execFileSync } = require('node:child_process');
const { mkdtempSync, readFileSync, readdirSync, writeFileSync } = require('node:fs');
const { runInNewContext } = require('node:vm');

const [tool, command, argument = ''] = process.argv.slice(2);
const { PGHOST: host, PGUSER: user, PGDATABASE: database, NODE_PATH: modules } = process.env;
const url = `postgres://${user}@/${database}?host=${host}`;
const run = (program, ...args) =>
  execFileSync(`${modules}/.bin/${program}`, args, { encoding: 'utf8', stdio: ['ignore', 'pipe', 'inherit'] });

async function mikroorm() {
  const { EntitySchema, MikroORM } = require('@mikro-orm/postgresql');
  const { Migration, Migrator } = require('@mikro-orm/migrations');
  class Inbox extends Migration {
    up() { this.addSql(readFileSync(argument, 'utf8')); }
  }
  const orm = await MikroORM.init({
    host, user, dbName: database, extensions: [Migrator],
    entities: [new EntitySchema({ name: 'Book', properties: { id: { type: 'number', primary: true } } })],
    migrations: { migrationsList: [Inbox], snapshot: false, silent: true },
    ...(command === 'update' ? runInNewContext(`({ ${argument} })`) : {}),
  });
  try {
    await (command === 'migrate' ? orm.migrator.up() : orm.schema.updateSchema());
  } finally {
    await orm.close();
  }
}

function drizzle() {
  writeFileSync('schema.ts', `import { integer, pgTable } from 'drizzle-orm/pg-core';
    export const book = pgTable('book', { id: integer() });`);
  writeFileSync('drizzle.config.ts', `export default { dialect: 'postgresql', schema: './schema.ts',
    dbCredentials: { url: '${url}' }, ${command === 'update' ? argument : ''} };`);
  if (command === 'update') {
    run('drizzle-kit', 'push', '--force');
    return;
  }
  run('drizzle-kit', 'generate', '--custom');
  const file = readdirSync('drizzle', { recursive: true }).find((name) => name.endsWith('.sql'));
  writeFileSync(`drizzle/${file}`, readFileSync(argument));
  run('drizzle-kit', 'migrate');
}

async function kysely() {
  const { CompiledQuery, Kysely, Migrator, PostgresDialect } = require('kysely');
  const { Pool } = require('pg');
  const db = new Kysely({ dialect: new PostgresDialect({ pool: new Pool() }) });
  const inbox = { up: (tx) => tx.executeQuery(CompiledQuery.raw(readFileSync(argument, 'utf8'))) };
  const { error } = await new Migrator({ db, provider: { getMigrations: () => ({ inbox }) } }).migrateToLatest();
  await db.destroy();
  if (error) throw error;
}

process.chdir(mkdtempSync(`${modules}/../project`));
({ mikroorm, drizzle, kysely })[tool]();
