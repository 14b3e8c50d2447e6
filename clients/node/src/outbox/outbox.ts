// A runner's outgoing messages: published after each commit, and swept if that fails.

import { Database } from '../database/database.js';
import { EffectInProgress, Effects } from '../effects/effects.js';
import type { Service } from '../hosting/service.js';
import { LogEvent } from '../messages/events.js';
import { nameOf } from '../messages/values.js';
import { pause } from '../timers.js';
import type { Message, Published, Result } from '../types.js';
import { resend } from './publish.js';
import { BATCH_SIZE, keepRelaying } from './relay_loop.js';
import { sweep, takeUnsent } from './sweep.js';

const SWEEP_EVERY_MS = 5000;

export class Outbox<Tx> {
  /** Its publisher also performs the effects. */
  readonly db: Database<Tx>;
  private readonly effects: Effects<Tx>;

  constructor(private readonly service: Service<Tx>) {
    this.db = new Database(service.transactions, service.consumer,
      { ...service.options, publish: (message) => this.dispatch(message) });
    this.effects = new Effects(service, this.db);
  }

  /** Publishes what the message's handler has sent. A failure is added to the result. */
  async publish(message: Message, result: Result): Promise<Result> {
    const { db, service } = this;
    if (!service.canPublish) return result;
    const [failure] = (await resend(db, [message], [], db.publishTimeoutMs)).values();
    // It is normal for a duplicate to find the first copy's effect still running.
    if (!failure || failure.error instanceof EffectInProgress) return result;
    const { parked, error } = failure;
    const event = parked ? LogEvent.OutgoingParked : LogEvent.OutgoingLeft;
    service.log.write(event, { id: nameOf(message), error });
    return Object.assign(result, { error });
  }

  /** One slow provider must not hold up the other messages, so effects are swept concurrently. */
  keepSweeping(): Promise<void> {
    const { db, service } = this;
    if (service.effects.size === 0) return this.keepSweepingSerially();
    const take = () => takeUnsent(db, BATCH_SIZE, '1 min').catch((error: unknown) => {
      service.log.write(LogEvent.SweepFailed, { error });
      return [];
    });
    return keepRelaying(service, db, SWEEP_EVERY_MS, take);
  }

  private async keepSweepingSerially(): Promise<void> {
    const { log, shutdown: { signal } } = this.service;
    while (!signal.aborted) {
      try {
        // A source may provide the publisher after the start.
        if (this.service.canPublish) await sweep(this.db, undefined, signal);
      } catch (error) {
        log.write(LogEvent.SweepFailed, { error });
      }
      await pause(SWEEP_EVERY_MS, signal);
    }
  }

  private dispatch(message: Published): unknown {
    const { effects, options: { publish } } = this.service;
    const effect = effects.get(message.destination);
    if (effect) return this.effects.perform(effect, message);
    if (publish) return publish(message);
    throw new Error(`the destination '${message.destination}' is no effect, and there is no publisher`);
  }
}
