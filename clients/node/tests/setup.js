// Creates the tests' databases on the server in PGHOST, replacing those of the last run.
'use strict';

const { readFileSync } = require('node:fs');
const { Client } = require('pg');
const { DATABASES } = require('./servers');

const ADVICE = `The tests need a throw-away PostgreSQL server that has the extension, asks for no passwords,
and is named by PGHOST, with a superuser in PGUSER. Start "make try" at the top of the
repository, run the line that it prints in this terminal, and try again.`;

const read = (path) => readFileSync(`${__dirname}/../../../${path}`, 'utf8');

async function execute(options, ...statements) {
  const client = new Client({ connectionTimeoutMillis: 30_000, ...options });
  await client.connect();
  try {
    for (const statement of statements) await client.query(statement);
  } finally {
    await client.end();
  }
}

/** The package connects as a role with only the documented grant, and without the inbox on its path. */
function installInbox(database, installation) {
  return execute({ database },
    read('clients/tests/packages/scenarios.sql'),
    'CREATE SCHEMA "In box"; SET search_path = "In box"',
    installation,
    "SELECT idem_grant('app', 'consumer')",
    'GRANT ALL ON public.effect, public.at_commit, public.calls TO app',
    `ALTER ROLE CURRENT_USER IN DATABASE ${database} SET search_path = public, "In box"`);
}

async function main() {
  // The tests create roles, so they must not pick a server by default.
  if (!process.env.PGHOST) throw new Error('PGHOST is not set');
  await execute({},
    'DO $$ BEGIN CREATE ROLE app LOGIN; EXCEPTION WHEN duplicate_object THEN END $$',
    ...Object.values(DATABASES).flatMap(
      (name) => [`DROP DATABASE IF EXISTS ${name} (FORCE)`, `CREATE DATABASE ${name}`]),
    `ALTER DATABASE ${DATABASES.guide} OWNER TO app`);
  await execute({ database: DATABASES.guide, user: 'app' }, 'SELECT');
  await installInbox(DATABASES.extension, 'CREATE EXTENSION idem_inbox');
  await installInbox(DATABASES.portable, read('portable/idem_inbox.sql'));
}

main().catch((error) => {
  console.error(`Cannot set up the tests: ${error.message || error.code}.\n\n${ADVICE}`);
  process.exitCode = 1;
});
