// The messages that the dispatcher has leased for the broker or for one effect, and how many more it may lease.

import { setImmediate } from 'node:timers/promises';
import type { SharedLimit } from '../destinations/shared_limit.js';
import type { ConcurrencyLimit } from './concurrency_limit.js';
import type { Lease, Take } from './leases.js';

/** A take can exceed it by one message. */
const MAX_BYTES = 16 * 2 ** 20;
/** So that one batch is published while the database works on the next. */
const LARGEST_TAKE = 250;
const MAX_WAITING_FOR_THROTTLE = 32;
const STARTS_PER_PAUSE = 20;

/** Makes a message's call and notes its outcome. It must not reject. */
export type Deliver = (lease: Lease) => Promise<void>;

export interface QueueOptions {
  /** How many messages may wait for the running ones, so that a low limit is served by large takes too. */
  prefetch?: number;
  sharedLimit?: SharedLimit;
}

function bytesOf({ body, headers }: Lease): number {
  return (body?.length ?? 0) + (headers?.length ?? 0);
}

export class SendQueue {
  // Both hold messages that have not started, oldest first.
  private readonly direct: Lease[] = [];
  private readonly throttled: Lease[] = [];
  private freeBytes = MAX_BYTES;
  private keyedInLastTake = 0;

  /** The effect is null for the broker. */
  constructor(
    readonly effect: string | null, readonly concurrency: ConcurrencyLimit,
    private readonly options: QueueOptions = {},
  ) {}

  /** Whether it could soon have nothing to start. */
  get isRunningLow(): boolean {
    return this.direct.length <= this.concurrency.maxDirect;
  }

  get canStartThrottled(): boolean {
    return this.throttled.length > 0 && this.concurrency.freeThrottled > 0;
  }

  /** Returns what to take, if anything. Call admit() after that. */
  reserve(wake: () => void): Take | undefined {
    const { concurrency, options: { prefetch = 0, sharedLimit } } = this;
    if (this.freeBytes <= 0) return undefined;
    let howMany = Math.min(concurrency.freeDirect + prefetch - this.direct.length, LARGEST_TAKE);
    if (concurrency.throttlesUnkeyed) {
      // A take cannot ask for keyed messages, so it grows for as long as it finds them.
      const unkeyed = Math.min(concurrency.maxDirect, MAX_WAITING_FOR_THROTTLE, concurrency.freeThrottled);
      howMany = Math.min(howMany, unkeyed - this.throttled.length + 2 * this.keyedInLastTake);
    }
    if (sharedLimit && howMany > 0) howMany = sharedLimit.reserve(howMany, wake);
    return howMany > 0 ? { effect: this.effect, howMany, maxBytes: this.freeBytes } : undefined;
  }

  admit(reserved: number, leases: Lease[]): void {
    this.options.sharedLimit?.endTake(reserved, leases);
    if (leases.length > 0) this.keyedInLastTake = leases.filter(({ hasOrderingKey }) => hasOrderingKey).length;
    for (const lease of leases) {
      this.freeBytes -= bytesOf(lease);
      (this.concurrency.isThrottled(lease) ? this.throttled : this.direct).push(lease);
    }
  }

  /** Starts the messages that are not throttled. */
  async startDirect(deliver: Deliver): Promise<void> {
    for (let started = 1; this.concurrency.freeDirect > 0 && this.direct.length > 0; started++) {
      void this.deliverUntilEmpty(deliver);
      // This lets the server's answers in, so that it works on the next round meanwhile.
      if (started % STARTS_PER_PAUSE === 0) await setImmediate();
    }
  }

  async deliverNextThrottled(deliver: Deliver): Promise<void> {
    const lease = this.throttled.shift();
    if (!lease) return;
    this.concurrency.begin(lease);
    await deliver(lease);
    this.concurrency.end(lease);
  }

  /** Returns the messages that have not started, and never will. Call leave() for each. */
  clear(): Lease[] {
    return [...this.direct.splice(0), ...this.throttled.splice(0)];
  }

  leave(lease: Lease): void {
    this.freeBytes += bytesOf(lease);
    this.options.sharedLimit?.release(lease);
  }

  private async deliverUntilEmpty(deliver: Deliver): Promise<void> {
    for (let lease = this.direct.shift(); lease; lease = this.direct.shift()) {
      this.concurrency.begin(lease);
      await deliver(lease);
      this.concurrency.end(lease);
    }
  }
}
