// The messages that the runner has not processed yet. Storing one is safe to repeat.

import { setTimeout as sleep } from 'node:timers/promises';
import { Database } from '../database/database.js';
import { type Installation, checkInbox } from '../database/installation.js';
import { commitRecord, storeAsSubstitute, storeIfNew } from '../database/parking.js';
import { awaitStandbyAtCommit } from '../database/standby.js';
import { interval } from '../database/statements.js';
import type { Transactions } from '../database/transactions.js';
import { reasonOf } from '../messages/error_text.js';
import { CommitNotConfirmed, TransactionEnded, classify, delayInLoop, delayOf, isFatal, sqlstate } from '../messages/errors.js';
import { decodeIncoming, notesOf, withNotes } from '../messages/headers.js';
import { checkPayload, isTooLargeToRetry } from '../messages/sizes.js';
import { contentOf, isValidName, keyOf, textOfId, withFingerprint } from '../messages/values.js';
import { backoff } from '../timers.js';
import type { Fingerprint, Result } from '../types.js';
import type { Task } from './types.js';

const UNFINISHED_ATTEMPT = '55000';
const LOCK_NOT_AVAILABLE = '55P03';
const LONGEST_PAUSE_MS = 1000;
/** Returns the user's own lock_timeout in milliseconds. OFFSET has it read before it is set. */
const WAIT_BRIEFLY = `SELECT own::text AS value, set_config('lock_timeout', '50', true)
  FROM (SELECT 1000 * extract(epoch FROM current_setting('lock_timeout')::interval) OFFSET 0) s (own)`;

/** "Processed" means that a copy has been, or that a commit succeeded without an answer. */
export type Fate = 'scheduled' | 'parked' | 'parked without id' | 'processed';

/** For the fate of a message that was stored without a try. */
export function resultOf(fate: Fate): Result {
  return { verdict: 'ack', outcome: fate === 'processed' ? 'duplicate' : 'received' };
}

export interface Taken {
  id: string;
  body: Uint8Array | null;
  headers: string | null;
  reason: string | null;
  failures: number;
  last: boolean;
  /** False if the previous try ended without a word, presumably with the process. */
  reported: boolean;
}

/** Whether the inbox refuses this very message, for its id, its size or its two-phase record. */
export function isRefusal(error: unknown): boolean {
  return classify(error) === 'invalid' || (sqlstate(error) === UNFINISHED_ATTEMPT && !isFatal(error));
}

/** That gets past a hook's rollback. More would never end if the server confirms nothing. */
function repeatedOnce<T>(store: () => Promise<T>): Promise<T> {
  return store().catch((error: unknown) => {
    if (error instanceof CommitNotConfirmed) return store();
    throw error;
  });
}

export class LetterStore<Tx> {
  private readonly frequent: Database<Tx>;

  constructor(
    private readonly db: Database<Tx>, private readonly transactions: Transactions<Tx>,
    private readonly installation: Installation, private readonly awaitsStandby: boolean,
  ) {
    this.frequent = new Database(transactions.frequent, db.consumer, db.options);
  }

  /** Throws unless the inbox takes messages. */
  check(): Promise<void> {
    return checkInbox(this.db, this.installation);
  }

  /** Leaves the message to the retry loop. */
  async receive(task: Task, first?: (tx: Tx) => Promise<void>): Promise<Fate | 'refused'> {
    const { db } = this;
    const { message, bytes, headers } = task;
    if (task.defect) return 'refused';
    if (isTooLargeToRetry(bytes)) {
      await db.rows('SELECT 1'); // a webhook must learn of an outage
      return 'refused';
    }
    try {
      const isStored = await repeatedOnce(() => this.commitDurably(async (tx, fingerprint) => {
        await first?.(tx);
        const isOpen = await db.value(tx, db.sqlFor(fingerprint).receive, keyOf(message), db.consumer,
          bytes, headers, contentOf(message, fingerprint), '0');
        if (isOpen) await this.joinLine(tx, task);
        return isOpen;
      }));
      return isStored ? 'scheduled' : 'processed';
    } catch (error) {
      if (!isRefusal(error) && !(error instanceof CommitNotConfirmed)) throw error;
      return 'refused';
    }
  }

  /**
   * Without a slot, the caller may be using the only spare connection. So while another transaction
   * holds the message, it asks again at intervals instead of waiting on that connection.
   */
  async receiveWithoutSlot(task: Task): Promise<Fate | 'refused'> {
    const started = performance.now();
    let maxWaitMs = this.transactions.limits.serverLimitMs;
    const waitBriefly = async (tx: Tx) => {
      maxWaitMs = Math.min(maxWaitMs, Number(await this.db.value(tx, WAIT_BRIEFLY)) || Infinity);
    };
    let hasMetStale = false;
    for (let failures = 1; ; failures++) {
      try {
        return await this.receive(task, waitBriefly);
      } catch (error) {
        const leftMs = started + maxWaitMs - performance.now();
        if (sqlstate(error) === LOCK_NOT_AVAILABLE && leftMs > 0) {
          await sleep(Math.min(leftMs, backoff(failures, LONGEST_PAUSE_MS)));
        } else if (this.transactions.wasStale(error) && !hasMetStale) {
          hasMetStale = true; // the next connection is a new one
        } else {
          throw error;
        }
      }
    }
  }

  /** Without an error, the message is a mismatch. Throws a refusal if nothing of it can be stored. */
  async fail(task: Task, substituteId: string, error?: Error): Promise<Fate> {
    const reason = error ? reasonOf(error) : 'mismatch';
    try {
      const fate = await repeatedOnce(() => this.storeOrPark(task, substituteId, reason, error));
      // A handler that has committed by itself may have done only a part of its work.
      if (fate !== 'processed' || !(error instanceof TransactionEnded)) return fate;
    } catch (storingError) {
      // No record proves the commit of a mismatch, but a substitute has a record of its own.
      if (task.letter || !(storingError instanceof CommitNotConfirmed)) throw storingError;
    }
    await storeAsSubstitute(this.db, task.message.id, reason, task.bytes, { substituteId });
    return 'parked';
  }

  /**
   * Leases due letters, of which at most maxSuspects may have killed a process. A frequent take is
   * prepared, and leaves it to the others to read the server's settings for the claims.
   */
  take(
    howMany: number, maxSuspects: number,
    { leaseMs = this.transactions.limits.leaseMs, isFrequent }: { leaseMs: number | undefined; isFrequent: boolean },
  ): Promise<Taken[]> {
    const db = isFrequent ? this.frequent : this.db;
    return db.rows(db.sql.retryTake, db.consumer, howMany, interval(leaseMs), maxSuspects);
  }

  /** Returns undefined for a letter that cannot be retried. */
  open({ id, body, headers, failures, last }: Taken): Task | undefined {
    // Under a substitute id, work that was done under the real one could be repeated.
    if (!body || id.startsWith('substitute:')) return undefined;
    const bytes = Buffer.from(body);
    const message = { id, ...decodeIncoming(bytes, headers) };
    return { message, bytes, headers, key: notesOf(headers).key, letter: { failures, isLast: last } };
  }

  /** Closes a letter without running its handler. */
  async settle(id: string): Promise<void> {
    const { db } = this;
    await db.commit(async (tx) => {
      await db.query(tx, db.sql.claimRetry, id, db.consumer, null);
      await db.query(tx, db.sql.finish);
    });
  }

  async parkAgain({ id, reason }: Taken): Promise<void> {
    await this.db.call(this.db.sql.failAgain, id, reason ?? '', false);
  }

  /** Of these letters of a line, how many precede the first open one; 0 after an error. */
  async countClosed(key: string, ids: string[]): Promise<number> {
    const { db } = this;
    try {
      const first = await db.commit((tx) => db.value<number>(tx, db.sql.firstOpen, ids, db.consumer, key));
      return first === undefined ? ids.length : first - 1;
    } catch {
      return 0; // the caller's claim will meet and report an outage
    }
  }

  /** Also ends the letter's lease. */
  async postpone(id: string, delayMs: number): Promise<void> {
    await this.db.call(this.db.sql.postpone, id, interval(delayMs));
  }

  private async storeOrPark(task: Task, substituteId: string, reason: string, error?: Error): Promise<Fate> {
    if (task.letter || !isTooLargeToRetry(task.bytes)) {
      try {
        return await this.storeWhole(task, reason, error);
      } catch (storingError) {
        if (!isRefusal(storingError)) throw storingError;
      }
    }
    return this.park(task, substituteId, reason, error);
  }

  private async storeWhole(task: Task, reason: string, error?: Error): Promise<Fate> {
    const { db } = this;
    const { message, bytes, headers, letter } = task;
    const key = [keyOf(message), db.consumer];
    const mayRetry = classify(error) !== 'invalid';
    const delayMs = letter ? delayInLoop(error, letter.failures + 1) : delayOf(error);
    const isOpen = await this.commitDurably(async (tx, fingerprint) => {
      const isStored = letter ? await db.value(tx, db.sql.failAgain, ...key, reason, mayRetry)
        : await db.value(tx, db.sqlFor(fingerprint).fail,
          ...key, reason, bytes, headers, contentOf(message, fingerprint), mayRetry);
      if (isStored && error && !letter) await this.joinLine(tx, task);
      if (delayMs !== undefined) await db.query(tx, db.sql.postpone, ...key, interval(delayMs));
      return isStored;
    }, error && !letter ? keyOf(message) : undefined);
    if (!isOpen) return 'processed';
    return mayRetry && !letter?.isLast ? 'scheduled' : 'parked';
  }

  /** For a message that idem_fail() refuses. */
  private async park(task: Task, substituteId: string, reason: string, error?: Error): Promise<Fate> {
    const { db } = this;
    const { message, bytes } = task;
    checkPayload(bytes);
    if (!error) {
      await this.commitDurably(
        (tx) => db.query(tx, db.sql.dead, keyOf(message), db.consumer, reason, bytes));
      return 'parked';
    }
    if (await storeIfNew(db, message, reason, task.key)) return 'parked';
    if (isValidName(textOfId(message.id))) {
      await storeAsSubstitute(db, message.id, reason, bytes, { substituteId });
      return 'parked';
    }
    const notes = { ...notesOf(task.headers), ownId: textOfId(task.ownId) ?? '' };
    const headers = withNotes(task.headers, notes);
    await storeAsSubstitute(db, message.id ?? task.ownId, reason, bytes, { substituteId, headers });
    return 'parked without id';
  }

  private async joinLine(tx: Tx, { message, key }: Task): Promise<void> {
    const { db } = this;
    if (key !== null) await db.query(tx, db.sql.setKey, keyOf(message), db.consumer, key);
  }

  /** For work that may write nothing, and after which the message is acknowledged. It may create the record of newId. */
  private commitDurably<T>(work: (tx: Tx, fingerprint: Fingerprint) => Promise<T>, newId?: string): Promise<T> {
    const { db } = this;
    return withFingerprint(db.fingerprint, (fingerprint) => {
      const durably = async (tx: Tx) => {
        const result = await work(tx, fingerprint);
        if (this.awaitsStandby) await awaitStandbyAtCommit(db, tx);
        return result;
      };
      return newId === undefined ? db.commit(durably) : commitRecord(db, newId, durably);
    });
  }
}
