// How many messages the dispatcher may hold for the broker, and for each effect.

import { setImmediate } from 'node:timers/promises';
import type { Limit } from '../effects/limit.js';
import type { Lease, Take } from './leases.js';

/** A take can exceed it by one message. */
const MAX_BYTES = 16 * 2 ** 20;
/** So that one batch is published while the database works on the next. */
const LARGEST_TAKE = 250;
/** Of the messages that take turns, so many may be running, and so many waiting. */
export const MAX_IN_TURN = 100;
const MAX_WAITING = 32;
const STARTS_PER_PAUSE = 20;

export interface Plan {
  /** How many messages may run without taking turns. */
  size: number;
  /** How many more may wait for them, so that a small room is served by large takes too. */
  prefetch?: number;
  /** Whether those without an ordering key take turns. */
  takesTurns: boolean;
  limit?: Limit | undefined;
}

function bytesOf({ body, headers }: Lease): number {
  return (body?.length ?? 0) + (headers?.length ?? 0);
}

export class Room {
  /** The messages that wait for their turn, oldest first. */
  readonly waiting: Lease[] = [];
  /** Those that have had their turn, and are still running. */
  readonly inTurn = new Set<Lease>();
  /** It does not count those that are overdue. */
  maxInTurn = MAX_IN_TURN;
  /** Those beyond it are extra. */
  usualTurns = MAX_IN_TURN;
  /** The messages that need no turn, and have not started yet. */
  private readonly ready: Lease[] = [];
  private running = 0;
  private freeBytes = MAX_BYTES;
  private keyedInLastTake = 0;

  /** The effect is null for the broker. */
  constructor(readonly effect: string | null, private readonly plan: Plan) {}

  /** Whether it could soon have nothing to start. */
  get isRunningLow(): boolean {
    return this.ready.length <= this.plan.size;
  }

  get turnsInUse(): number {
    return [...this.inTurn].filter(({ isOverdue }) => !isOverdue).length;
  }

  get freeTurns(): number {
    const overdue = this.inTurn.size - this.turnsInUse;
    return Math.min(MAX_IN_TURN, this.maxInTurn + overdue) - this.inTurn.size;
  }

  /** Returns what to take, if anything. Call admit() after that. */
  reserve(wake: () => void): Take | undefined {
    const { size, prefetch = 0, takesTurns, limit } = this.plan;
    if (this.freeBytes <= 0) return undefined;
    let howMany = Math.min(size + prefetch - this.running - this.ready.length, LARGEST_TAKE);
    if (takesTurns) {
      // A take cannot ask for keyed messages, so it grows for as long as it finds them.
      const unkeyed = Math.min(size, MAX_WAITING, this.freeTurns) - this.waiting.length;
      howMany = Math.min(howMany, unkeyed + 2 * this.keyedInLastTake);
    }
    if (limit && howMany > 0) howMany = limit.reserve(howMany, wake);
    return howMany > 0 ? { effect: this.effect, howMany, maxBytes: this.freeBytes } : undefined;
  }

  admit(reserved: number, leases: Lease[]): void {
    this.plan.limit?.endTake(reserved, leases);
    if (leases.length > 0) this.keyedInLastTake = leases.filter(({ hasOrderingKey }) => hasOrderingKey).length;
    for (const lease of leases) {
      this.freeBytes -= bytesOf(lease);
      (this.plan.takesTurns && !lease.hasOrderingKey ? this.waiting : this.ready).push(lease);
    }
  }

  joinTurns(lease: Lease): void {
    const usual = [...this.inTurn].filter(({ isExtra, isOverdue }) => !isExtra && !isOverdue);
    lease.isExtra = usual.length >= this.usualTurns;
    this.inTurn.add(lease);
  }

  /** Starts the messages that need no turn. run() must not reject. */
  async start(run: (lease: Lease) => Promise<void>): Promise<void> {
    for (let started = 1; this.running < this.plan.size && this.ready.length > 0; started++) {
      void this.keepRunning(run);
      // This lets the server's answers in, so that it works on the next round meanwhile.
      if (started % STARTS_PER_PAUSE === 0) await setImmediate();
    }
  }

  /** Returns the messages that have not started, and never will. Call leave() for each. */
  clear(): Lease[] {
    return [...this.ready.splice(0), ...this.waiting.splice(0)];
  }

  leave(lease: Lease): void {
    this.freeBytes += bytesOf(lease);
    this.plan.limit?.release(lease);
  }

  private async keepRunning(run: (lease: Lease) => Promise<void>): Promise<void> {
    this.running++;
    for (let lease = this.ready.shift(); lease; lease = this.ready.shift()) await run(lease);
    this.running--;
  }
}
