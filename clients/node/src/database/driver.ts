// A runner's view of its adapter: it lends connections for transactions, and discards them.

import type { Adapter } from '../types.js';
import { type Work, hasOwnQuery, transactOnLoan } from './lending.js';
import type { Loan } from './loan.js';
import { directOf } from './pg_connection.js';
import type { FirstStatement, Parameter, TextRow } from './pg_first_query.js';

export class Driver<Tx> {
  /** A test may keep a transaction open around ours, which then never really commit. */
  constructor(private readonly adapter: Adapter<Tx>, readonly isInTest: boolean) {}

  get isEmbedded(): boolean {
    return this.adapter.maxConnections === 'embedded';
  }

  /** The work must start with queryFirst(), which may have to send the BEGIN. */
  transaction<T>(loan: Loan, work: Work<Tx, T>): Promise<T> {
    return transactOnLoan(this.adapter, loan, work, { defersBegin: true });
  }

  queryFirst(tx: Tx, statement: FirstStatement, values: Parameter[] = []): Promise<TextRow> {
    return directOf(tx)?.queryFirst(statement, values) ?? this.queryRow(tx, statement.text, values);
  }

  query(tx: Tx, text: string, values: unknown[]): Promise<{ rows: readonly unknown[] }> {
    return this.adapter.query(tx, text, values);
  }

  /** For a frequent statement. Unlike query(), it does not notice that a lent transaction has ended. */
  queryPrepared(tx: Tx, text: string, values: unknown[]): Promise<{ rows: readonly unknown[] }> {
    const direct = hasOwnQuery(this.adapter) ? directOf(tx) : undefined;
    return direct?.queryPrepared(text, values) ?? this.query(tx, text, values);
  }

  /** The transaction is undefined if it has not begun. Never rejects. */
  async discard(loan: Loan, tx: Tx | undefined, { isFaulty }: { isFaulty: boolean }): Promise<void> {
    if (tx !== undefined && !loan.hasConnection) this.askToDiscard(tx).catch(() => undefined);
    await loan.end({ isFaulty });
  }

  private async queryRow(tx: Tx, text: string, values: unknown[]): Promise<TextRow> {
    return (await this.query(tx, text, values)).rows[0] as TextRow;
  }

  private async askToDiscard(tx: Tx): Promise<void> {
    await this.adapter.discardConnection?.(tx);
  }
}
