// Performs effects under two-phase records. To the outbox this is a publisher: it returns once the
// effect has happened, now or earlier, and throws otherwise.
//
// An error that leaves the outcome unknown is only quoted. As a cause, its class could park the
// message.

import type { Database } from '../database/database.js';
import type { Service } from '../hosting/service.js';
import type { Effect } from '../hosting/types.js';
import { reasonOf } from '../messages/error_text.js';
import { InvalidMessage, RetryLater } from '../messages/errors.js';
import { LogEvent } from '../messages/events.js';
import { settlesWithin } from '../timers.js';
import type { Published } from '../types.js';
import { DEFAULT_LEASE_MS } from './definitions.js';
import { EffectRecord } from './effect_record.js';

export class EffectInProgress extends Error {
  constructor(id: string) {
    super(`an earlier attempt at '${id}' is running, or its lease has not ended`);
  }
}

function unknownOutcome(id: string, why: string): Error {
  return new Error(`the outcome of '${id}' is unknown, so an operator must settle it: ${why}`);
}

/** Whether the effect says that it did not happen. As another error's cause, that proves nothing. */
function isDenial(error: unknown): boolean {
  return error instanceof RetryLater || error instanceof InvalidMessage;
}

export class Effects<Tx> {
  /** An outage may end the lease of a record whose effect this process knows to be running. */
  private readonly running = new Set<string>();

  constructor(private readonly service: Service<Tx>, private readonly db: Database<Tx>) {}

  /** An attempt that outlasts the publish timeout goes on, and records its own result. */
  async perform(effect: Effect, message: Published): Promise<void> {
    const { service, db } = this;
    const id = `effect:${message.idempotencyKey}`;
    this.requireTime();
    if (this.running.has(id)) throw new EffectInProgress(id);
    this.running.add(id);
    const record = new EffectRecord(service, db, id, effect.leaseMs ?? DEFAULT_LEASE_MS);
    const attempt = service.shutdown.track(() => this.attempt(effect, message, record))
      .finally(() => this.running.delete(id));
    if (await settlesWithin(db.publishTimeoutMs, attempt)) return attempt;

    service.health.countAbandoned(attempt.catch((error: unknown) => this.failLate(message, id, error)));
    throw new Error(
      `the effect '${message.destination}' is still running after ${String(db.publishTimeoutMs)} ms`);
  }

  /** An effect that the shutdown cuts off has an unknown outcome, so none begins shortly before. */
  private requireTime(): void {
    if (this.service.shutdown.isHalfOver) {
      throw new RetryLater('the effect was not begun, because the runner is stopping');
    }
  }

  private async attempt(effect: Effect, message: Published, record: EffectRecord<Tx>): Promise<void> {
    const outgoingId = message.id;
    const outcome = await record.begin();
    if (outcome === 'duplicate') return;
    if (outcome === 'claimed') {
      await this.act(effect, message, record);
    } else if (outcome !== 'needs_reconciliation') {
      throw new EffectInProgress(record.id);
    } else if (!await this.wasDone(effect, message, record)) {
      await record.renew(); // the answer is stale if another process has taken over meanwhile
      await this.act(effect, message, record);
    }
    await record.complete(outgoingId);
  }

  private async act(effect: Effect, message: Published, record: EffectRecord<Tx>): Promise<void> {
    try {
      await record.requireFreshLease();
      this.requireTime();
      await record.whileLeased(() => effect.perform(message));
    } catch (error) {
      if (!isDenial(error)) {
        // The lease runs on, because the other system may still be working.
        throw new Error(`'${record.id}' may or may not have happened: ${reasonOf(error)}`);
      }
      await record.abandon();
      throw error;
    }
  }

  /** Takes an interrupted attempt over. Throws if its outcome remains unknown. */
  private async wasDone(effect: Effect, message: Published, record: EffectRecord<Tx>): Promise<boolean> {
    if (!effect.wasDone) throw unknownOutcome(record.id, 'the effect has no wasDone');
    if (!await record.takeOver()) throw new EffectInProgress(record.id);
    let why = 'wasDone returned neither true nor false';
    try {
      const answer = await record.whileLeased(() => effect.wasDone?.(message));
      if (typeof answer === 'boolean') return answer;
    } catch (error) {
      why = `wasDone threw ${reasonOf(error)}`;
    }
    await record.renew(0); // an operator sees the record only once its lease has ended
    throw unknownOutcome(record.id, why);
  }

  private async failLate(message: Published, id: string, error: unknown): Promise<void> {
    const isInvalid = error instanceof InvalidMessage;
    this.service.log.write(isInvalid ? LogEvent.OutgoingParked : LogEvent.OutgoingLeft, { id, error });
    await this.db.rows(this.db.sql.unsentFail, message.id, reasonOf(error), !isInvalid);
  }
}
