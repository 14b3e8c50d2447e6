// Finds the inbox, and checks its version, the role's grants, and that a claim would work.

import { randomUUID } from 'node:crypto';
import { describe } from '../messages/error_text.js';
import { UsageError } from '../messages/errors.js';
import type { Database } from './database.js';

/** Reads only the catalog, so it needs no grant. $1 lists the functions that the role must be able to call. */
export const INBOXES = `SELECT nspname::text AS schema, nspname = ANY (current_schemas(false)) AS "isOnPath",
    e.oid IS NULL AS portable,
    coalesce(extversion, substring(pg_get_functiondef(p.oid) FROM '''([0-9]+[.][0-9]+)')) AS version,
    (SELECT string_agg(DISTINCT f.proname || '()', ', ') FROM pg_proc f
     WHERE f.pronamespace = n.oid AND f.proname = ANY ($1::text[]::name[])
       AND NOT has_function_privilege(f.oid, 'EXECUTE')) AS forbidden,
    concat_ws(' ', coalesce(inet_server_addr()::text, extract(epoch FROM pg_postmaster_start_time())::text),
      current_setting('port'), current_database(), p.oid) AS database
  FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
    LEFT JOIN pg_extension e ON extname = 'idem_inbox' AND extnamespace = n.oid
  WHERE proname = 'idem_version' AND pronargs = 0 AND nspname !~ '^pg_temp_' ORDER BY 1`;

const HAS_CITUS = "SELECT 1 WHERE to_regclass('pg_catalog.pg_dist_local_group') IS NOT NULL";
const IS_CITUS_WORKER = 'SELECT 1 FROM pg_catalog.pg_dist_local_group WHERE groupid <> 0';

const FOR_CONSUMING = [
  'claim', 'claim_retry', 'claim_in_order', 'set_key', 'finish', 'receive', 'retry_take', 'postpone', 'fail',
  'dead', 'status', 'has_due'];
const FOR_SENDING = [
  'send', 'sent', 'unsent_ready', 'unsent_lease', 'unsent_renew', 'unsent_release', 'unsent_report',
  'unsent_fail', 'unsent_age', 'begin', 'complete', 'extend', 'takeover', 'abandon'];

const OLDEST = '3.0';

/** A row of INBOXES. */
export interface Installation {
  schema: string;
  isOnPath: boolean;
  portable: boolean;
  version: string | null;
  /** The needed functions that the role may not call. */
  forbidden: string | null;
  /** Tells databases apart, also those of different servers. An embedded server has no address. */
  database: string;
}

/** Returns the parameter of INBOXES. */
export function neededFunctions({ sends }: { sends: boolean }): string[] {
  return [...FOR_CONSUMING, ...sends ? FOR_SENDING : []].map((name) => `idem_${name}`);
}

/** A missing grant is no UsageError, because a deployment may grant it later. */
export function requireUsable({ version, portable, forbidden }: Installation): void {
  if ((version ?? '').localeCompare(OLDEST, 'en', { numeric: true }) < 0) {
    throw new UsageError(`the inbox is of version ${String(version)}, but this package needs ${OLDEST} or later. ` +
      `Run ${portable ? 'install()' : 'ALTER EXTENSION idem_inbox UPDATE'}.`);
  }
  if (forbidden) {
    throw new Error(
      `permission denied. Call idem_grant(role, 'application'), because this role cannot execute ${forbidden}.`);
  }
}

/** Throws UsageError for what waiting cannot fix. */
export async function findInbox<Tx>(db: Database<Tx>, needed: string[]): Promise<Installation> {
  // A worker lacks the grants or the tables, so its own error would mislead.
  if ((await db.rows(HAS_CITUS)).length > 0 && (await db.rows(IS_CITUS_WORKER)).length > 0) {
    throw new UsageError('this server is a Citus worker. Connect to the coordinator.');
  }
  return chooseInbox(await db.rows<Installation>(INBOXES, needed), db.options.schema);
}

/** A guess among several could be the newer, empty inbox, which would process old messages again. */
export function onlyInbox<Row extends Installation>(candidates: Row[]): Row | undefined {
  if (candidates.length <= 1) return candidates[0];
  const names = describe(candidates.map((each) => each.schema).join(', '));
  throw new UsageError(
    `there are inboxes in the schemas ${names}. Set the option schema to the one that has your messages.`);
}

/** Takes the rows of INBOXES. */
export function chooseInbox<Row extends Installation>(all: Row[], schema: string | undefined): Row {
  const found = onlyInbox(all.filter((each) => schema === undefined || each.schema === schema));
  if (!found) {
    const where = schema === undefined ? 'the database' : `the schema "${describe(schema)}"`;
    throw new UsageError(`${where} has no inbox. Run CREATE EXTENSION idem_inbox, or install().`);
  }
  requireUsable(found);
  return found;
}

/** Throws the error that a message would meet. */
export async function checkInbox<Tx>(db: Database<Tx>, { portable }: Installation): Promise<void> {
  const probe = [`probe:${randomUUID()}`, db.consumer];
  const rollBack = new Error('the check has passed');
  await db.commit(async (tx) => {
    // It meets the same obstacles as a claim, but its rollback does not count as a failure.
    await db.query(tx, db.sql.receive, ...probe, Buffer.alloc(0), null, null, '0');
    throw rollBack;
  }).catch((error: unknown) => {
    if (error !== rollBack) throw error;
  });
  // This registers a new consumer. Otherwise the first message would, and the portable edition
  // would have all others wait for its handler.
  if (portable) await db.rows(db.sql.claimRetry, ...probe, null);
}
