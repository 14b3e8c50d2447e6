// A runner's only way to the database. Every transaction has a time limit, which starts before it
// waits for a connection, and only so many hold a connection at once.

import { RunnerStopped, isConnectionLost, isReadOnly, sqlstate } from '../messages/errors.js';
import type { Adapter } from '../types.js';
import { STATUS } from './confirmation.js';
import { Conflicts } from './conflicts.js';
import type { Driver } from './driver.js';
import type { Work } from './lending.js';
import { type Limits, epochOf } from './limits.js';
import { NO_SUCH_STATEMENT } from './pg_connection.js';
import type { FirstStatement, TextRow } from './pg_first_query.js';
import { Semaphore } from './semaphore.js';
import { AWAIT_STANDBY } from './standby.js';
import { Transaction } from './transaction.js';

// Behind a pooler, the process may be serving somebody else by now. The transaction's id tells, or
// else the time of its start.
const TERMINATE: FirstStatement = {
  text: `SELECT pg_backend_pid() AS pid, NULL::text AS xid, count(pg_terminate_backend(a.pid))::text
    FROM pg_stat_activity a WHERE a.pid = $1::text::int
      AND (backend_xid = $2::text::xid8::xid OR ${epochOf('xact_start')} = $3::text)`,
  columns: ['pid', 'xid'],
  isFrequent: false,
};

const READ_COMMITTED: FirstStatement = {
  text: 'SET TRANSACTION ISOLATION LEVEL READ COMMITTED', columns: [], isFrequent: false,
};
const ALREADY_QUERIED = '25001';

/** Begins a transaction, and sets the server's limits. */
type Opening<Tx> = (transaction: Transaction<Tx>, tx: Tx) => Promise<unknown>;

export class Transactions<Tx> implements Adapter<Tx> {
  /** When the last one committed. */
  succeededAt = -Infinity;
  private readonly connections: Semaphore;
  private readonly running = new Set<Transaction<Tx>>();
  /** The errors of transactions whose connections were closed or read-only. */
  private readonly staleErrors = new WeakSet<object>();
  /** Whether a COMMIT has gone unanswered, and the standby has confirmed nothing since. */
  private isStandbyInDoubt = false;
  private mayPrepare = true;
  private mayLowerIsolation = true;
  private isClosed = false;

  constructor(
    private readonly driver: Driver<Tx>, readonly limits: Limits, maxConnections: number,
    private readonly onDiscarded: (error: unknown) => void,
  ) {
    this.connections = new Semaphore(maxConnections);
  }

  /** For the runner's own statements. */
  transaction<T>(work: Work<Tx, T>): Promise<T> {
    return this.runOwn(work, this.setServerLimits);
  }

  /** For those that it runs for every outgoing message. They are prepared, where that works. */
  readonly frequent: Adapter<Tx> = {
    transaction: async (work) => {
      try {
        if (this.mayPrepare) {
          return await this.runOwn(work, (transaction, tx) => transaction.queryFirst(tx, this.limits.briefStatement));
        }
      } catch (error) {
        if (sqlstate(error) !== NO_SUCH_STATEMENT) throw error;
        this.mayPrepare = false; // the program runs DISCARD ALL, or the like
      }
      return this.transaction(work);
    },
    query: (tx, text, values) =>
      this.mayPrepare ? this.driver.queryPrepared(tx, text, values) : this.query(tx, text, values),
  };

  /** At a higher level, relays would conflict with each other, and with the senders. */
  async readCommitted<T>(work: Work<Tx, T>): Promise<T> {
    try {
      if (this.limits.hasHighIsolation && this.mayLowerIsolation) {
        return await this.runOwn(work, async (transaction, tx) => {
          await this.driver.queryFirst(tx, READ_COMMITTED);
          await this.setServerLimits(transaction, tx);
        });
      }
    } catch (error) {
      if (sqlstate(error) !== ALREADY_QUERIED) throw error;
      this.mayLowerIsolation = false; // the program's adapter runs a query first
    }
    return new Conflicts().repeat(() => this.transaction(work));
  }

  query(tx: Tx, text: string, values: unknown[]): Promise<{ rows: readonly unknown[] }> {
    return this.driver.query(tx, text, values);
  }

  /** Pass it to run() at once. */
  create(): Transaction<Tx> {
    if (this.isClosed) throw new RunnerStopped();
    const terminate = this.driver.isEmbedded ? undefined : this.terminate;
    return new Transaction(this.driver, this.limits.callLimitMs, terminate);
  }

  /** The work must set the server's limits. */
  async run<T>(transaction: Transaction<Tx>, work: Work<Tx, T>): Promise<T> {
    const result = await this.runUnconfirmed(transaction, work);
    if (!this.driver.isInTest) await transaction.confirmation.confirm(this.askStatus);
    return result;
  }

  /** Whether an abort can stop the first query. A user's adapter may hide its connection. */
  canCancel(transaction: Transaction<Tx>): boolean {
    return transaction.loan.hasConnection || this.driver.isEmbedded;
  }

  readonly setServerLimits: Opening<Tx> = async (transaction, tx) => {
    this.limits.remember(await transaction.queryFirst(tx, this.limits.statement));
  };

  /** Whether the error came from a connection that was closed or read-only. Another may work. */
  wasStale(error: unknown): boolean {
    return this.staleErrors.has(error as object) || isConnectionLost(error) || isReadOnly(error);
  }

  /** Aborts what has outlasted the shutdown, which would keep the process and its pool alive. */
  close(): void {
    this.isClosed = true;
    for (const transaction of this.running) transaction.abort(new RunnerStopped());
  }

  private async runUnconfirmed<T>(transaction: Transaction<Tx>, work: Work<Tx, T>): Promise<T> {
    this.running.add(transaction);
    try {
      const result = await transaction.run(work, this.connections.acquire(transaction));
      this.succeededAt = performance.now();
      return result;
    } catch (error) {
      this.noteFailure(transaction, error);
      throw error;
    } finally {
      this.running.delete(transaction);
      const release = () => { this.connections.release(transaction); };
      if (transaction.cleanedUp) void transaction.cleanedUp.then(release);
      else release();
    }
  }

  private readonly askStatus = (xid: string): Promise<TextRow> => {
    const transaction = this.create();
    return this.runUnconfirmed(transaction, (tx) => transaction.queryFirst(tx, STATUS, [xid]));
  };

  private async runOwn<T>(work: Work<Tx, T>, open: Opening<Tx>): Promise<T> {
    if (this.isStandbyInDoubt) await this.awaitStandby();
    return this.runWithServerLimits(work, open);
  }

  private async runWithServerLimits<T>(work: Work<Tx, T>, open: Opening<Tx>): Promise<T> {
    const transaction = this.create();
    const progress = { isCommitting: false };
    try {
      return await this.run(transaction, async (tx) => {
        await open(transaction, tx);
        const result = await work(tx);
        progress.isCommitting = true;
        return result;
      });
    } catch (error) {
      if (progress.isCommitting && !sqlstate(error)) this.isStandbyInDoubt = true;
      throw error;
    }
  }

  /**
   * While the standby is away, each commit times out and yet takes effect. Repeating idem_fail() or
   * idem_retry_take() meanwhile would use up a letter's tries without ever running its handler.
   */
  private async awaitStandby(): Promise<void> {
    try {
      await this.runWithServerLimits((tx) => this.query(tx, AWAIT_STANDBY, []), this.setServerLimits);
    } catch (error) {
      // A server that refuses this statement may still take the others.
      if (!sqlstate(error) || this.wasStale(error)) throw error;
    }
    this.isStandbyInDoubt = false;
  }

  private noteFailure({ loan, reason }: Transaction<Tx>, error: unknown): void {
    if (!loan.wasFaulty || reason instanceof RunnerStopped) return;
    if (!reason) this.staleErrors.add(Object(error) as object);
    this.onDiscarded(error);
  }

  /**
   * A cancel request may get lost, and the server does not notice that a silent connection has been
   * closed. This takes the place of the discarded connection. If it fails, the server's limits apply.
   */
  private readonly terminate = async ({ pid, xid, started }: TextRow): Promise<void> => {
    if (this.isClosed) return;
    const transaction = new Transaction(this.driver, this.limits.callLimitMs);
    const values = [String(pid), xid ?? null, started ?? null];
    this.running.add(transaction);
    await transaction.run((tx) => transaction.queryFirst(tx, TERMINATE, values)).catch(() => undefined);
    this.running.delete(transaction);
  };
}
