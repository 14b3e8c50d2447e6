// One try: the claim, the handler and the commit, within the time limit.

import { type Database, type Value, repeatOnConflict } from '../inbox/database.js';
import { directOf } from '../database/pg_connection.js';
import { RunnerStopped, TransactionEnded, asError } from '../messages/errors.js';
import { finishQuery, isFailedCheck } from '../database/commit_check.js';
import { decodeIncoming } from '../messages/headers.js';
import { lend } from '../database/transaction_guard.js';
import { contentOf, keyOf, nameOf } from '../messages/values.js';
import { log } from '../inbox/verdicts.js';
import { send, trackSending } from '../outbox/send.js';
import { settlesWithin } from '../timers.js';
import type { Adapter, Fingerprint, Handler } from '../types.js';
import type { Settings } from './settings.js';
import type { Shutdown } from './shutdown.js';
import type { Delivery, Task } from './types.js';

const TERMINATE_MS = 1000;
// Behind a pooler, the process may be serving somebody else by now; the transaction id tells.
const TERMINATE = `SELECT pg_terminate_backend(pid) FROM pg_stat_activity
  WHERE pid = $1::int AND backend_xid = $2::text::xid8::xid`;

export interface Context<Tx> {
  /** For the handler's transactions, which set their limits along with the claim. */
  adapter: Adapter<Tx>;
  /** For all other transactions. */
  db: Database<Tx>;
  handler: Handler<Tx, Delivery>;
  settings: Settings;
  shutdown: Shutdown;
}

interface Claim extends Value<string> {
  pid: number;
  xid: string | null;
}

export interface Tried {
  /** The claim's. */
  outcome: string;
  value?: unknown;
  hasSent?: boolean;
  /** Of the handler or the commit. */
  error?: Error;
}

export class Attempt<Tx> {
  /** The transaction and its claim, while the adapter holds a connection for them. */
  private open: { tx: Tx; claim?: Claim } | undefined;
  private hasHandlerStarted = false;
  private readonly controller = new AbortController();
  /** Set once the try has been cut off. */
  private cut: { reason: Error; ended: Promise<void> } | undefined;
  private interrupt: ((reason: Error) => void) | undefined;
  private readonly interrupted = new Promise<never>((_, reject) => { this.interrupt = reject; });
  private readonly timer: NodeJS.Timeout;

  constructor(
    private readonly context: Context<Tx>, private readonly task: Task,
    private readonly fingerprint: Fingerprint,
  ) {
    this.timer = setTimeout(() => { this.onTimeLimit(); }, context.settings.timeLimitMs);
  }

  /** Throws an error of the claim, or RunnerStopped. */
  async run(): Promise<Tried> {
    const { shutdown } = this.context;
    shutdown.tries.add(this.cutOff);
    try {
      if (shutdown.isPastGrace) throw new RunnerStopped();
      return await Promise.race([repeatOnConflict(() => this.transact()), this.interrupted]);
    } catch (thrown) {
      const error = this.cut?.reason ?? asError(thrown);
      await this.cut?.ended;
      if (!this.hasHandlerStarted || this.cut?.reason instanceof RunnerStopped) throw error;
      return { outcome: 'claimed', error: isFailedCheck(error) ? new TransactionEnded() : error };
    } finally {
      clearTimeout(this.timer);
      shutdown.tries.delete(this.cutOff);
    }
  }

  private async transact(): Promise<Tried> {
    try {
      return await this.context.adapter.transaction(async (tx) => {
        try {
          return await this.work(tx);
        } finally {
          // A query builder may run a queued query after its ROLLBACK, where it would commit on
          // its own. So the session must be gone before the adapter learns of a cut.
          if (this.cut) await this.cut.ended;
        }
      });
    } finally {
      this.open = undefined;
    }
  }

  private async work(tx: Tx): Promise<Tried> {
    const { db, handler } = this.context;
    this.open = { tx };
    const claim = this.open.claim = await this.claim(tx);
    if (this.cut) throw this.cut.reason;
    if (claim.value !== 'claimed') return { outcome: claim.value };

    // The time limit excludes the wait for the claim, and covers all repetitions after conflicts.
    if (!this.hasHandlerStarted) this.timer.refresh();
    this.hasHandlerStarted = true;
    const tried = await lend(tx, async (lent) => {
      const sender = trackSending(lent, db.sql.prefix);
      const value = await Promise.race([handler(lent, this.delivery(lent)), this.interrupted]);
      return { outcome: claim.value, value, hasSent: sender.hasSent };
    });

    await this.finish(tx);
    return tried;
  }

  /** Makes sure that the handler has neither swallowed an error nor ended the transaction. */
  private async finish(tx: Tx): Promise<void> {
    const { db, settings: { session: { role, guarded } } } = this.context;
    const direct = directOf(tx);
    if (direct?.isCertainlyIntact && !guarded) return;
    const query = finishQuery(tx, { role, prefix: db.sql.prefix });
    if (direct) direct.beforeCommit(query);
    else await Promise.race([db.query(tx, query), this.interrupted]);
  }

  private async claim(tx: Tx): Promise<Claim> {
    const { db, settings } = this.context;
    const { message, letter } = this.task;
    const { prefix, digest } = db.sqlFor(this.fingerprint);
    const call = letter ? 'idem_claim_retry($1::text, $2::text)'
      : `idem_claim($1::text, $2::text, ${digest('$3::bytea')})`;
    const text = `SELECT ${prefix}${call}::text AS value, pg_backend_pid() AS pid,
      pg_current_xact_id_if_assigned()::text AS xid${settings.session.limits}`;
    const values: unknown[] = [keyOf(message), db.consumer];
    if (!letter) values.push(contentOf(message, this.fingerprint));
    const rows = await directOf(tx)?.queryOften<Claim>(text, values) ??
      (await db.query<Claim>(tx, text, ...values)).rows;
    return rows[0] as Claim;
  }

  private delivery(tx: Tx): Delivery {
    const { controller, context: { db }, task: { message, bytes, headers, letter } } = this;
    return {
      id: keyOf(message),
      ...decodeIncoming(bytes, headers),
      tryNumber: (letter?.failures ?? 0) + 1,
      get signal() { return controller.signal; }, // which is costly to create, and seldom used
      send: (...outgoing) => send(db, tx, message, ...outgoing),
    };
  }

  private onTimeLimit(): void {
    const { db, settings } = this.context;
    const limit = `${String(settings.timeLimitMs)} ms`;
    if (this.hasHandlerStarted) {
      const text = `the handler exceeded its time limit of ${limit}`;
      this.cutOff(new DOMException(text, 'TimeoutError'));
    } else {
      log(db, 'warn', `its claim has been waiting for ${limit}`, nameOf(this.task.message));
    }
  }

  private readonly cutOff = (reason: Error): void => {
    if (this.cut) return;
    this.cut = { reason, ended: this.endSession() };
    this.interrupt?.(reason);
    this.controller.abort(reason);
  };

  /** A ROLLBACK would wait for a running query, and closing the connection does not stop one. */
  private async endSession(): Promise<void> {
    const { adapter, db } = this.context;
    const { tx, claim } = this.open ?? {};
    directOf(tx)?.close();
    if (!claim || adapter.maxConnections === 'embedded') return;
    // If this fails, the server's own limit ends the query.
    await settlesWithin(TERMINATE_MS, db.rows(TERMINATE, claim.pid, claim.xid));
  }
}
