// Gives an outgoing message to its effect, or else to the publisher, and notes how that ends.

import { Database } from '../database/database.js';
import type { Definition } from '../destinations/effect_definitions.js';
import type { Hold } from '../effects/effect_record.js';
import { Effects } from '../effects/effects.js';
import type { Service } from '../hosting/service.js';
import { inProducerSpan } from '../messages/tracing.js';
import { settlesWithin, within } from '../timers.js';
import { logFailure } from './failures.js';
import { type Unsent, outgoingOf } from './outgoing.js';
import { confirmation } from './publisher.js';

export class Destinations<Tx> {
  private readonly effects: Effects<Tx>;

  constructor(private readonly service: Service<Tx>) {
    this.effects = new Effects(service, new Database(service.transactions.frequent, service.consumer, service.options));
  }

  /** Resolves once the broker has confirmed the message, which is then still to be deleted. */
  async publish(row: Unsent): Promise<void> {
    const { consumer, broker, options: { publish }, publishTimeoutMs } = this.service;
    if (!publish) throw new Error(`the destination '${row.destination}' is no effect, and there is no publisher`);
    await inProducerSpan(consumer, outgoingOf(row), (message) => broker
      ? broker.publish(message) : within(publishTimeoutMs, 'publish', confirmation(publish(message))));
  }

  /** Resolves as Effects.perform() does. It has no time limit. */
  async perform(row: Unsent, { effect, limit }: Definition, hold: Hold): Promise<boolean> {
    return await inProducerSpan(this.service.consumer, outgoingOf(row),
      (message) => this.effects.perform(effect, message, hold, () => limit?.noteCall(row)));
  }

  /** Returns an error if an effect outlasts the publish timeout. Only it can tell its outcome, so it goes on. */
  async awaitEffect(row: Unsent, attempt: Promise<unknown>): Promise<Error | undefined> {
    const { effects, health, tally, publishTimeoutMs } = this.service;
    if (await settlesWithin(publishTimeoutMs, attempt)) return undefined;
    const error = new Error(`the effect '${row.destination}' is still running after ${String(publishTimeoutMs)} ms, ` +
      'and its outcome is unknown until it ends');
    // A limit bounds the calls that hang, so they are no reason for a restart.
    if (!effects.get(row.destination)?.limit) health.countAbandoned(attempt);
    tally.lost(row.destination, publishTimeoutMs);
    logFailure(this.service, row, error);
    return error;
  }
}
