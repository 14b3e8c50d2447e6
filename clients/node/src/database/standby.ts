// Makes a commit wait for the synchronous standby, although its transaction has written nothing.
//
// A COMMIT that is cancelled while it waits for the standby is visible, but would not survive a
// failover. Whoever then finds the message processed or stored must not acknowledge it yet. The
// extension waits by itself, and the portable edition does not.

import type { Database } from './database.js';
import { directOf } from './pg_connection.js';
import { literal } from './statements.js';

// A commit waits for all earlier WAL, but only if its transaction has written some. Rolling the
// subtransaction back keeps the message out of logical decoding.
export const AWAIT_STANDBY = `DO ${literal(`BEGIN
  IF pg_catalog.current_setting('synchronous_standby_names') <> '' THEN
    PERFORM pg_catalog.pg_logical_emit_message(true, 'idem_inbox', '');
    RAISE SQLSTATE 'ID000';
  END IF;
EXCEPTION WHEN SQLSTATE 'ID000' THEN END`)}`;

const ACCESS = `SELECT current_setting('synchronous_standby_names') <> '' AS "hasStandby",
    has_language_privilege('plpgsql', 'USAGE')
      AND bool_and(has_function_privilege(oid, 'EXECUTE')) AS "mayAwait"
  FROM pg_proc WHERE proname = 'pg_logical_emit_message' AND proargtypes[2] = 'text'::regtype
    AND pronamespace = 'pg_catalog'::regnamespace`;

interface StandbyAccess {
  hasStandby: boolean;
  /** Every role may run AWAIT_STANDBY, unless the privileges have been revoked from PUBLIC. */
  mayAwait: boolean;
}

export async function readStandbyAccess<Tx>(db: Database<Tx>): Promise<StandbyAccess> {
  return (await db.rows(ACCESS))[0] as StandbyAccess;
}

/** Call it last in the transaction. */
export async function awaitStandbyAtCommit<Tx>(db: Database<Tx>, tx: Tx): Promise<void> {
  const direct = directOf(tx);
  if (direct) direct.beforeCommit(AWAIT_STANDBY);
  else await db.query(tx, AWAIT_STANDBY);
}
