// The two-phase record of one outgoing message's effect, and this process's attempt at it.

import type { Database, Value } from '../database/database.js';
import { interval } from '../database/statements.js';
import type { Service } from '../hosting/service.js';
import { RetryLater, isFatal, sqlstate } from '../messages/errors.js';
import { LogEvent } from '../messages/events.js';
import { repeating } from '../timers.js';

const MAX_SLOW_RENEWALS = 3;

/** Whether an operator or another process has taken the record from this attempt. */
function isOvertaken(error: unknown): boolean {
  return ['55000', 'P0002'].includes(sqlstate(error)) && !isFatal(error);
}

/** How this process has an outgoing message. */
export interface Hold {
  id: string;
  /** The lease of this try is renewed. */
  try: number;
  leaseMs: number;
  /** A slot also names the claim, whose list may have the message. */
  claim?: string;
}

/** An operator or another process has deleted or taken an effect's message, so the effect was not begun. */
export class MessageGone extends Error {
  override name = 'MessageGone';
}

/** The parameters with which a statement looks for the message. */
function lookupOf(hold: Hold): unknown[] {
  return [hold.id, hold.try, interval(hold.leaseMs), ...hold.claim === undefined ? [] : [hold.claim]];
}

export class EffectRecord<Tx> {
  private attempt: number | null = null;
  /** When the current lease was asked for. It runs from then, however long its commit took. */
  private leasedAt = 0;
  private repeatUntil = -Infinity;

  /** onCall() is told when one of the user's functions begins. */
  constructor(
    private readonly service: Service<Tx>, private readonly db: Database<Tx>, readonly id: string,
    readonly leaseMs: number, private readonly hold: Hold, private readonly onCall: () => void,
  ) {}

  /** Returns the outcome, or throws MessageGone and leaves no attempt open. */
  async begin(): Promise<string> {
    const { db, id, hold } = this;
    const lease = interval(this.leaseMs);
    this.leasedAt = performance.now();
    const rows = await db.rows(this.checking(hold).begin, id, db.consumer, lease, ...lookupOf(hold));
    const { outcome, attempt, hasMessage } = rows[0] as { outcome: string; attempt: number | null; hasMessage: boolean };
    if (!hasMessage) throw new MessageGone();
    this.attempt = attempt;
    return outcome;
  }

  /** Once the provider has denied an earlier attempt. Throws if the record or the message has been taken away. */
  async resume(): Promise<void> {
    const { db, hold } = this;
    const askedAt = performance.now();
    const hasMessage = await db.call<boolean>(
      this.checking(hold).resume, this.id, interval(this.leaseMs), ...lookupOf(hold), this.attempt);
    this.leasedAt = askedAt;
    if (hasMessage) return;
    await this.abandon();
    throw new MessageGone();
  }

  /** It begins with the record, which a takeover keeps. Its last lease is a margin. */
  async openWindow(windowMs: number, isFirst: boolean): Promise<void> {
    const askedAt = isFirst ? this.leasedAt : performance.now();
    const ageMs = isFirst ? 0 : await this.db.call<number>(this.db.sql.effectAgeMs, this.id);
    if (ageMs != null) this.repeatUntil = askedAt - Math.max(ageMs, 0) + windowMs - this.leaseMs;
  }

  /** Whether the provider would still know the key of a call that begins so much later. */
  mayRepeat(afterMs = 0): boolean {
    return performance.now() + afterMs < this.repeatUntil;
  }

  /** Returns false if another process was faster. */
  async takeOver(): Promise<boolean> {
    this.attempt = await this.db.call<number>(this.db.sql.takeover, this.id, interval(this.leaseMs)) ?? null;
    return this.attempt !== null;
  }

  /** Throws unless the record still belongs to this attempt. */
  async renew(leaseMs = this.leaseMs): Promise<void> {
    const askedAt = performance.now();
    await this.db.call(this.db.sql.extend, this.id, interval(leaseMs), this.attempt);
    this.leasedAt = askedAt;
  }

  /**
   * Makes sure that the lease outlasts the first renewal, or throws RetryLater. A commit that has
   * waited for the standby may have used it up, and another process would then repeat the effect.
   */
  async requireFreshLease(): Promise<void> {
    for (let renewals = 0; performance.now() - this.leasedAt > this.leaseMs / 3; renewals++) {
      if (renewals === MAX_SLOW_RENEWALS) {
        throw new RetryLater('the effect was not begun, because commits take over a third of leaseMs');
      }
      await this.renew().catch((cause: unknown) => {
        throw new RetryLater('the effect was not begun, because its lease was not renewed', { cause });
      });
    }
  }

  /** Renews the lease until the user's function ends, or the shutdown gives up on it. */
  whileLeased(job: () => unknown): Promise<unknown> {
    const { log, shutdown } = this.service;
    const renew = () => this.renew().catch((error: unknown) => {
      log.write(LogEvent.LeaseNotRenewed, { id: this.id, error });
    });
    this.onCall();
    return repeating(this.leaseMs / 3, renew, () => shutdown.track(async () => await job()));
  }

  async abandon(): Promise<void> {
    await this.settle(() => this.db.call(this.db.sql.abandon, this.id, this.attempt));
  }

  /**
   * Deletes the outgoing message in the same statement, so that it cannot outlive the record.
   * Returns false if that was gone.
   */
  async complete(outgoingId: string): Promise<boolean> {
    const { db, id } = this;
    const deleted = await this.settle(() => db.call<number>(db.sql.completeEffect, id, this.attempt, outgoingId));
    if (deleted !== undefined) return deleted > 0;
    this.service.log.write(LogEvent.EffectOvertaken, { id });
    return this.deleteMessage(outgoingId);
  }

  /** Returns false if it was gone. */
  async deleteMessage(outgoingId: string): Promise<boolean> {
    const [deleted] = await this.db.rows<Value<number>>(this.db.sql.sent, [outgoingId]);
    return deleted?.value === 1;
  }

  private checking({ claim }: Hold): Record<'begin' | 'resume', string> {
    return claim === undefined ? this.db.sql.leasedEffect : this.db.sql.listedEffect;
  }

  /** Only this process knows the result, so it outwaits an outage. Undefined if it was overtaken. */
  private async settle<T>(job: () => Promise<T>): Promise<T | undefined> {
    try {
      return await this.service.throughOutages(job, { isFinal: isOvertaken, usesGrace: true, giveUpAt: Infinity });
    } catch (error) {
      if (!isOvertaken(error)) throw error;
      return undefined;
    }
  }
}
