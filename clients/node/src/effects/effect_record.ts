// The two-phase record of one outgoing message's effect, and this process's attempt at it.

import type { Database } from '../database/database.js';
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

export class EffectRecord<Tx> {
  private attempt: number | null = null;
  /** When the current lease was asked for. It runs from then, however long its commit took. */
  private leasedAt = 0;

  /** onCall() is told when one of the user's functions begins. */
  constructor(
    private readonly service: Service<Tx>, private readonly db: Database<Tx>, readonly id: string,
    private readonly leaseMs: number, private readonly onCall: () => void,
  ) {}

  /** Returns the outcome. */
  async begin(): Promise<string> {
    const { db } = this;
    this.leasedAt = performance.now();
    const rows = await db.rows(db.sql.begin, this.id, db.consumer, null, interval(this.leaseMs), null);
    const { outcome, attempt } = rows[0] as { outcome: string; attempt: number | null };
    this.attempt = attempt;
    return outcome;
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

  /** Deletes the outgoing message in the same statement, so that it cannot outlive the record. */
  async complete(outgoingId: string): Promise<void> {
    const { db, id } = this;
    if (await this.settle(() => db.call(db.sql.completeEffect, id, this.attempt, outgoingId))) return;
    this.service.log.write(LogEvent.EffectOvertaken, { id });
    await this.deleteMessage(outgoingId);
  }

  async deleteMessage(outgoingId: string): Promise<void> {
    await this.db.rows(this.db.sql.sent, [outgoingId]);
  }

  /** Only this process knows the result, so it outwaits an outage. False if it was overtaken. */
  private async settle(job: () => Promise<unknown>): Promise<boolean> {
    try {
      await this.service.throughOutages(job, { isFinal: isOvertaken, usesGrace: true, giveUpAt: Infinity });
      return true;
    } catch (error) {
      if (!isOvertaken(error)) throw error;
      return false;
    }
  }
}
