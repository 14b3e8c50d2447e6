import type { Nothing, Published } from '../types.js';

/** Work that cannot be rolled back. It runs after the commit, and is never repeated blindly. */
export interface Effect {
  /**
   * It must check the provider's answer, and return nothing. It may throw RetryLater or InvalidMessage
   * only if it certainly did not happen. Any other error leaves the outcome unknown. So does a returned
   * value, which also parks the message.
   */
  perform: (message: Published) => Nothing;
  /**
   * How long the other system ignores a second call with the same idempotency key, which perform must pass.
   * Within that time, a call whose outcome is unknown is repeated.
   */
  idempotencyWindowMs?: number | undefined;
  /** Tells whether an interrupted attempt succeeded. Without true or false, an operator decides. */
  wasDone?: ((message: Published) => Answer | PromiseLike<Answer>) | undefined;
  /** How long an interrupted attempt may still take effect in the other system. Default: 60,000. */
  leaseMs?: number | undefined;
  /** How many calls may run at once, among all runners and relays that are given this object. */
  concurrency?: number | undefined;
  /** How many calls may begin in any second, likewise. With 0.1, one begins every ten seconds. */
  perSecond?: number | undefined;
}

type Answer = boolean | null | undefined;

/** A message that is tried again counts once for each try. */
export interface Counts {
  succeeded: number;
  failed: number;
}

/** What outboxMetrics() returns. The counts are this runner's or relay's, since its creation. */
export interface OutboxMetrics {
  publishing: Counts;
  effects: Record<string, Counts>;
  /** How many of the published messages RabbitMQ had no queue for, with mandatory: false. */
  dropped: number;
  /** For all processes, as of a few seconds ago. Null until then. */
  oldestUnsentSeconds: number | null;
  /** How many of the failed publishes and effects were parked, and so are not tried again. */
  parked: number;
}
