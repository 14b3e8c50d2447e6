// Lets a packaged publisher tell the dispatcher more than a publish function can.

import type { Published } from '../types.js';

export interface Broker {
  /** How many messages it takes at once. */
  readonly concurrency: number;
  /** How many it has published although no queue took them. */
  readonly dropped: number;
  /** True from the loss of its connection until that is back. */
  readonly isAway: boolean;
  /** Rejects once the publish timeout has passed. */
  publish(message: Published): Promise<void>;
}

const brokers = new WeakMap<object, Broker>();

/** Returns a function for setDefaultPublisher(). */
export function publishWith(broker: Broker): Broker['publish'] {
  const publish = (message: Published) => broker.publish(message);
  brokers.set(publish, broker);
  return publish;
}

export function brokerOf(publish: object | undefined): Broker | undefined {
  return publish && brokers.get(publish);
}
