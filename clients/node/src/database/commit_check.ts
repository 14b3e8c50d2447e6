// Checks that a handler has left its transaction open and intact.
//
// A handler may enter its tenant's schema or role with SET LOCAL, and then neither finds the inbox
// nor may call it. So each claim also returns the inbox's schema and the current role. The check
// names that schema, and takes that role for a moment. It then returns to the handler's role,
// under which deferred triggers are meant to run.

import { reasonOf } from '../messages/error_text.js';
import { CommitNotConfirmed, NO_COMMIT, TransactionEnded, causes, sqlstate } from '../messages/errors.js';
import type { Database } from './database.js';
import { directOf } from './pg_connection.js';
import { XID, literal } from './statements.js';

const UNDEFINED_OBJECT = '42704';
const INVALID_TERMINATION = '2D000';
/** What idem_send() raises without a claim. */
export const NO_CLAIM = '55000';

/** Who made a claim, and where. */
export interface Claimant {
  role: string;
  xid: string | null;
  /** The inbox's schema, quoted and followed by a dot. */
  prefix: string;
}

/** Returns a query for tx that fails unless the condition holds, and after a swallowed error. */
export function checkQuery(tx: unknown, role: string, condition: string): string {
  const steps = [
    `set_config('idem_client.role', current_setting('role'), true),
      set_config('role', ${literal(role)}, true)`,
    `CASE WHEN ${condition} THEN set_config('role', current_setting('idem_client.role'), true)
      ELSE current_setting('${NO_COMMIT}') END`,
  ];
  // Privileges are checked before a statement runs, hence the two steps. A DO block is slower,
  // but needs no driver that takes two statements at once.
  if (directOf(tx)) return steps.map((step) => `SELECT ${step}`).join('; ');
  return `DO ${literal(`BEGIN ${steps.map((step) => `PERFORM ${step};`).join(' ')} END`)}`;
}

export function finishQuery(tx: unknown, { role, prefix }: Pick<Claimant, 'role' | 'prefix'>): string {
  return checkQuery(tx, role, `${prefix}idem_finish() > 0`);
}

/** Whether the error is that of a check whose condition did not hold, or of a forbidden COMMIT. */
export function isFailedCheck(error: unknown): boolean {
  return sqlstate(error) === UNDEFINED_OBJECT && reasonOf(error).includes(NO_COMMIT);
}

/** A procedure's COMMIT has the same code, but only the guard's error names its setting. */
function isRefusedCommit(error: unknown): boolean {
  return sqlstate(error) === INVALID_TERMINATION &&
    causes(error).some(({ detail }) => typeof detail === 'string' && detail.includes('require_finish'));
}

/** Whether a handler's error shows that it has ended its transaction and gone on. */
export async function followsEnd<Tx>(error: unknown, db: Database<Tx>, tx: Tx, xid: unknown): Promise<boolean> {
  if (sqlstate(error) !== NO_CLAIM) return isRefusedCommit(error);
  // That code has other causes too. Those leave the claim's transaction open, or failed.
  return db.query<Claimant>(tx, `SELECT ${XID}`).then(({ rows }) => rows[0]?.xid !== xid, () => false);
}

/** For the error of a try. If that is unconfirmed, a hook may have written after its ROLLBACK. */
export function asEnded(error: Error): Error {
  if (error instanceof CommitNotConfirmed) return new TransactionEnded(error.message);
  return isFailedCheck(error) ? new TransactionEnded() : error;
}

export function translateFailedCheck(error: Error): never {
  throw asEnded(error);
}
