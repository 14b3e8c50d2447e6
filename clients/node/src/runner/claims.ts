// The statement with which a try begins. It claims the message and sets the server's limits.

import type { Database } from '../database/database.js';
import type { Limits } from '../database/limits.js';
import type { FirstStatement, Parameter, TextRow } from '../database/pg_first_query.js';
import type { Transaction } from '../database/transaction.js';
import { contentOf, keyOf } from '../messages/values.js';
import type { Fingerprint } from '../types.js';
import type { Task } from './types.js';

type Kind = Fingerprint | 'retry';

export class Claims<Tx> {
  private readonly statements = new Map<Kind, FirstStatement & { limits: string }>();

  constructor(private readonly db: Database<Tx>, private readonly limits: Limits) {}

  /** The row's "value" is the outcome. */
  claim(
    transaction: Transaction<Tx>, tx: Tx, { message, letter }: Task, fingerprint: Fingerprint,
  ): Promise<TextRow> {
    const values: Parameter[] = [keyOf(message), this.db.consumer];
    if (!letter) values.push(contentOf(message, fingerprint));
    const statement = this.statementFor(letter ? 'retry' : fingerprint);
    return transaction.queryFirst(tx, statement, values);
  }

  private statementFor(kind: Kind): FirstStatement {
    const { limits } = this.limits.session;
    const known = this.statements.get(kind);
    if (known?.limits === limits) return known;

    const call = kind === 'retry' ? 'idem_claim_retry($1::text, $2::text)'
      : `idem_claim($1::text, $2::text, ${this.db.sqlFor(kind).digest('$3::bytea')})`;
    const text = `SELECT ${this.db.sql.prefix}${call}::text AS value, pg_backend_pid() AS pid,
      pg_current_xact_id_if_assigned()::text AS xid${limits}`;
    const statement = { text, columns: ['value', 'pid', 'xid'], isFrequent: true, limits };
    this.statements.set(kind, statement);
    return statement;
  }
}
