// A consumer's access to the database, with the options that only an Inbox has.

import { Confirmation, STATUS } from '../database/confirmation.js';
import { Conflicts } from '../database/conflicts.js';
import { Database, isDuration } from '../database/database.js';
import { INBOXES, type Installation, neededFunctions, onlyInbox, requireUsable } from '../database/installation.js';
import { type Work, transactOnLoan } from '../database/lending.js';
import { Loan } from '../database/loan.js';
import type { TextRow } from '../database/pg_first_query.js';
import { interval } from '../database/statements.js';
import { lend } from '../database/transaction_guard.js';
import { UsageError } from '../messages/errors.js';
import type { Adapter, Options, Published } from '../types.js';

const MAX_PAUSE_MS = 5000;

/** The inboxes that have passed the check, by adapter, because a program may create an Inbox for each delivery. */
const checked = new WeakMap<object, Map<string, Installation>>();

/** Runs the transaction's first SELECT, and returns its only row. */
export type QueryFirst = (text: string, ...values: unknown[]) => Promise<unknown>;

interface TryOptions {
  /** Whether the work begins with queryFirst(). The check for leftovers then costs no round trip. */
  queriesFirst?: boolean;
  conflicts?: Conflicts | undefined;
  /**
   * Knex reports success as soon as a handler commits or rolls back, and the rest of the work then
   * fails. That error counts, unless this finds that it was a commit.
   */
  hasCommitted?: () => Promise<boolean>;
}

export class InboxDatabase<Tx> extends Database<Tx> {
  readonly attempts;
  readonly pauseMs;
  readonly longestPauseMs;
  readonly retryForMs;
  readonly maxWait;
  private installation: Installation | undefined;

  constructor(
    override readonly adapter: Adapter<Tx>, consumer: string, override readonly options: Options<Published>,
  ) {
    super(adapter, consumer, options);
    const { attempts = 3, pauseMs = 200, maxWaitMs, retryForMs = 300_000 } = options;
    if (!(attempts >= 1 && isDuration(pauseMs) && isDuration(maxWaitMs ?? 0))) {
      throw new UsageError('attempts must be positive; pauseMs and maxWaitMs finite, not negative');
    }
    if (!(retryForMs >= 0)) throw new UsageError('retryForMs must not be negative');
    this.attempts = attempts;
    this.pauseMs = pauseMs;
    this.longestPauseMs = Math.max(pauseMs, MAX_PAUSE_MS);
    this.retryForMs = retryForMs;
    this.maxWait = maxWaitMs === undefined ? null : interval(maxWaitMs);
    this.installation = checked.get(adapter)?.get(this.checkName);
  }

  /** The first transaction also checks the inbox's version and the role's grants. */
  override commit<T>(
    work: (tx: Tx, confirmation: Confirmation, queryFirst: QueryFirst, loan: Loan) => Promise<T>,
    { queriesFirst, conflicts = new Conflicts(), hasCommitted }: TryOptions = {},
  ): Promise<T> {
    return conflicts.repeat(async () => {
      const loan = new Loan();
      const confirmation = new Confirmation(loan);
      const prepared: Work<Tx, T> = async (tx) => {
        const queryFirst: QueryFirst = (text, ...values) => this.queryFirst(loan, tx, text, values);
        if (loan.leftoverCheck && !queriesFirst) await queryFirst('SELECT 1');
        if (!this.installation) await this.check(tx);
        const result = await lend(tx, (lent) => work(lent, confirmation, queryFirst, loan));
        await confirmation.prepare((text) => this.query(tx, text));
        return result;
      };
      let working: Promise<T> | undefined;
      const result = await this.transact(loan, (tx) => working = prepared(tx));
      try {
        await working;
      } catch (error) {
        if (await hasCommitted?.()) return result;
        throw error;
      }
      await confirmation.confirm((xid) => this.askStatus(xid));
      return result;
    });
  }

  /** Without the option schema, the search path decides, and that can differ from call to call. */
  async locate(): Promise<Installation> {
    if (this.installation && this.options.schema !== undefined) return this.installation;
    return this.commit((tx) => this.check(tx));
  }

  private transact<T>(loan: Loan, work: Work<Tx, T>): Promise<T> {
    return transactOnLoan(this.adapter, loan, work, { defersBegin: false }).finally(() => loan.end());
  }

  private queryFirst({ leftoverCheck }: Loan, tx: Tx, statement: string, values: unknown[]): Promise<TextRow> {
    const run = async (text: string) => (await this.query(tx, text, ...values)).rows[0] as TextRow;
    return leftoverCheck?.query(statement, run) ?? run(statement);
  }

  private askStatus(xid: string): Promise<TextRow> {
    const loan = new Loan();
    return this.transact(loan, (tx) => this.queryFirst(loan, tx, STATUS.text, [xid]));
  }

  private get checkName(): string {
    return JSON.stringify([this.options.schema, this.options.publish != null]);
  }

  private async check(tx: Tx): Promise<Installation> {
    const { schema, publish } = this.options;
    const { rows } = await this.query<Installation>(tx, INBOXES, neededFunctions({ sends: publish != null }));
    const found = onlyInbox(rows.filter((each) => schema === undefined ? each.isOnPath : each.schema === schema));
    if (!found) throw new Error('the inbox was not found. Install the inbox, or pass its schema.');
    requireUsable(found);
    checked.set(this.adapter, (checked.get(this.adapter) ?? new Map<string, Installation>()).set(this.checkName, found));
    return this.installation = found;
  }
}
