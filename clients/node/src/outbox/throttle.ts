// Limits how fast calls of the program's own functions begin, unless it has asked for concurrency or order.
//
// There are a few permits, which all queues share. A call keeps its permit until it ends, or until
// a timeout. With ten permits and half a second, ten quick calls run at a time, and twenty slow
// ones after half a second.

import { settlesWithin } from '../timers.js';
import type { Deliver, SendQueue } from './send_queue.js';

export const PERMITS = 10;
const PERMIT_TIMEOUT_MS = 500;

export class Throttle {
  /** How many permits each queue holds. */
  private readonly held = new Map<SendQueue, number>();

  private constructor(
    private free: number, private readonly timeoutMs: number | undefined, private readonly deliver: Deliver,
  ) {}

  static overlapping(deliver: Deliver): Throttle {
    return new Throttle(PERMITS, PERMIT_TIMEOUT_MS, deliver);
  }

  /** Each call waits for the end of the last. */
  static serial(deliver: Deliver): Throttle {
    return new Throttle(1, undefined, deliver);
  }

  /** Call it when the queue may have messages that can start. */
  serve(queue: SendQueue): void {
    this.held.set(queue, this.held.get(queue) ?? 0);
    this.distribute();
  }

  private distribute(): void {
    while (this.free > 0) {
      const queue = this.nextQueue();
      if (!queue) return;
      void this.startCall(queue);
    }
  }

  /** It is the one with the fewest permits, so that a slow destination cannot keep them all. */
  private nextQueue(): SendQueue | undefined {
    const ready = [...this.held].filter(([queue]) => queue.canStartThrottled);
    return ready.sort(([, first], [, second]) => first - second)[0]?.[0];
  }

  private async startCall(queue: SendQueue): Promise<void> {
    this.lend(queue, 1);
    const call = queue.deliverNextThrottled(this.deliver).then(() => { this.distribute(); });
    await (this.timeoutMs === undefined ? call : settlesWithin(this.timeoutMs, call));
    this.lend(queue, -1);
    this.distribute();
  }

  private lend(queue: SendQueue, permits: number): void {
    this.free -= permits;
    this.held.set(queue, (this.held.get(queue) ?? 0) + permits);
  }
}
