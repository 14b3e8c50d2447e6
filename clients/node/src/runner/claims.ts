// The statement with which a try begins. It claims the message and sets the server's limits.

import type { Database } from '../database/database.js';
import type { Limits } from '../database/limits.js';
import type { FirstStatement, Parameter, TextRow } from '../database/pg_first_query.js';
import { XID } from '../database/statements.js';
import type { Transaction } from '../database/transaction.js';
import { JSONB_LIMIT, isTooLargeToRetry } from '../messages/sizes.js';
import { contentOf, fingerprintOf, keyOf } from '../messages/values.js';
import type { Fingerprint } from '../types.js';
import type { Task } from './types.js';

export class Claims<Tx> {
  private readonly statements = new Map<string, FirstStatement & { limits: string }>();

  constructor(private readonly db: Database<Tx>, private readonly limits: Limits) {}

  /** The row's "value" is the outcome. */
  claim(
    transaction: Transaction<Tx>, tx: Tx, { message, bytes, letter, key }: Task, fingerprint: Fingerprint,
  ): Promise<TextRow> {
    const values: Parameter[] = [keyOf(message), this.db.consumer];
    let call = 'idem_claim_retry($1::text, $2::text)';
    if (!letter) {
      // A large body is hashed here instead of being sent, unless it may yet be compared as JSON.
      const isHashedHere = fingerprint === 'json' ? bytes.length >= JSONB_LIMIT
        : fingerprint === 'bytes' && isTooLargeToRetry(bytes);
      const digest = isHashedHere ? '$3::bytea' : this.db.sqlFor(fingerprint).digest('$3::bytea');
      values.push(isHashedHere ? fingerprintOf(bytes) : contentOf(message, fingerprint));
      if (key !== null) values.push(key);
      call = key === null ? `idem_claim($1::text, $2::text, ${digest})`
        : `idem_claim_in_order($1::text, $2::text, $4::text, ${digest})`;
    }
    return transaction.queryFirst(tx, this.statementFor(call), values);
  }

  private statementFor(call: string): FirstStatement {
    const { limits } = this.limits.session;
    const known = this.statements.get(call);
    if (known?.limits === limits) return known;

    const text = `SELECT ${this.db.sql.prefix}${call}::text AS value, pg_backend_pid() AS pid, ${XID}${limits}`;
    const statement = { text, columns: ['value', 'pid', 'xid'], isFrequent: true, limits };
    this.statements.set(call, statement);
    return statement;
  }
}
