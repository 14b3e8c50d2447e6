// Makes sure that a transaction has committed. A library may report a commit although a hook has
// aborted the transaction, or although its COMMIT has only released a savepoint.
//
// On a connection of node-postgres, the package sees the server's answer to COMMIT. With any other
// adapter, it asks the server afterwards about the transaction's id.

import { CommitNotConfirmed, sqlstate } from '../messages/errors.js';
import type { Loan } from './loan.js';
import type { Ending } from './pg_connection.js';
import type { FirstStatement, TextRow } from './pg_first_query.js';
import { XID } from './statements.js';

/** It writes nothing, so its own transaction needs no confirmation. */
export const STATUS: FirstStatement = {
  text: 'SELECT pg_backend_pid() AS pid, NULL::text AS xid, pg_xact_status($1::text::xid8) AS status',
  columns: ['pid', 'xid', 'status'],
  isFrequent: false,
};

/** A server that has not seen the transaction says so with the code for invalid data. */
function denyIfUnknown(error: unknown): false {
  if (sqlstate(error) !== '22023') throw error;
  return false;
}

export class Confirmation {
  /** A claim sets it, which saves a query. It is null if the transaction has written nothing. */
  xid: string | null | undefined;
  private ending: Ending | undefined;

  constructor(private readonly loan: Loan) {}

  /** Call it last in the transaction. It returns a promise only if it needs a query. */
  prepare(query: (text: string) => Promise<{ rows: readonly unknown[] }>): Promise<void> | undefined {
    this.ending = this.loan.connection?.watchedEnding;
    if (this.ending || this.xid !== undefined) return undefined;
    return query(`SELECT ${XID}`).then(({ rows }) => { this.xid = (rows[0] as TextRow).xid; });
  }

  /** Call it once the adapter has reported the commit. askStatus() runs STATUS in a new transaction. */
  async confirm(askStatus: (xid: string) => Promise<TextRow>): Promise<void> {
    const isCommitted = this.ending ? this.ending.isRollback === false
      : this.xid == null || await askStatus(this.xid).then(({ status }) => status === 'committed', denyIfUnknown);
    if (!isCommitted) throw new CommitNotConfirmed();
  }
}
