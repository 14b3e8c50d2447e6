// Makes fresh deliveries wait until the redeliveries that were stored before them have been tried.
//
// After a restart, say that 1 and 2 are redelivered, and therefore stored, and 3 is fresh. With one
// slot and no key, 3 would overtake them. With a key it would be stored behind them, and because
// storing is faster than handling, the broker's whole backlog would follow it into the database.
//
// An earlier process may have stored 1 and 2. So a new runner with one slot also waits for as long
// as each take brings an untried letter that is marked as such a redelivery.

import { hasEmptyKey, notesOf } from '../messages/headers.js';
import { settlesWithin } from '../timers.js';

/** A letter that the retry loop has taken. */
interface Taken {
  headers: string | null;
  failures: number;
}

/** With one slot, the messages without a key share this lane. No real key is empty. */
export const UNKEYED = '';
/** The database keeps a key's order anyway, so that wait ends if nothing moves for this long. */
const MAX_STALL_MS = 5000;

interface Backlog {
  stored: number;
  /** How many takes had begun when one of its letters was last stored or tried. */
  activeAtTake: number;
  /** Only the first delivery of a lane waits here. */
  onEnd?: () => void;
}

export class CatchUp {
  private readonly backlogs = new Map<string, Backlog>();
  /** The lane of each letter that is being tried. */
  private readonly running = new Map<Taken, string | null>();
  /** Whether an earlier process may have left more redeliveries. */
  private isInheriting: boolean;
  private takes = 0;
  private progressAt = 0;

  constructor(private readonly hasOneSlot: boolean, private readonly stopping: AbortSignal) {
    this.isInheriting = hasOneSlot;
    if (hasOneSlot) this.backlogs.set(UNKEYED, { stored: 0, activeAtTake: 0 });
    stopping.addEventListener('abort', () => {
      for (const lane of this.backlogs.keys()) this.end(lane);
    });
  }

  /** Returns null for a message that is unordered. */
  laneOf(key: string | null): string | null {
    return key ?? (this.hasOneSlot ? UNKEYED : null);
  }

  async wait(lane: string): Promise<void> {
    const backlog = this.backlogs.get(lane);
    if (!backlog || this.stopping.aborted) return;
    const ended = new Promise<void>((resolve) => { backlog.onEnd = resolve; });
    if (lane === UNKEYED) return ended;
    while (this.backlogs.has(lane)) {
      const leftMs = this.progressAt + MAX_STALL_MS - performance.now();
      if (leftMs > 0) await settlesWithin(leftMs, ended);
      else this.end(lane);
    }
  }

  redeliveryStored(key: string | null): void {
    const lane = this.laneOf(key);
    if (lane === null) return;
    const stored = (this.backlogs.get(lane)?.stored ?? 0) + 1;
    this.backlogs.set(lane, { stored, activeAtTake: this.takes });
    this.progressAt = performance.now();
  }

  takeBegins(): void {
    this.takes++;
  }

  /**
   * A short take has got all that was due. So a lane that was quiet throughout has nothing to wait
   * for: another process has its letters, or they are behind one that failed.
   */
  takeWasShort(): void {
    const busy = new Set(this.running.values());
    for (const [lane, { activeAtTake }] of this.backlogs) {
      if (activeAtTake < this.takes && !busy.has(lane)) this.end(lane);
    }
  }

  letterBegins(letter: Taken): void {
    this.running.set(letter, this.laneOf(notesOf(letter.headers).key));
    if (!this.isInheriting || (letter.failures === 0 && hasEmptyKey(letter.headers))) return;
    this.isInheriting = false;
    if (this.backlogs.get(UNKEYED)?.stored === 0) this.end(UNKEYED);
  }

  letterEnded(letter: Taken, hasSucceeded: boolean): void {
    const lane = this.running.get(letter);
    this.running.delete(letter);
    if (lane == null) return;
    const backlog = this.backlogs.get(lane);
    if (!backlog) return;
    backlog.activeAtTake = this.takes;
    this.progressAt = performance.now();

    if (hasSucceeded && this.isInheriting) return;
    backlog.stored--;
    if (!hasSucceeded || backlog.stored === 0) this.end(lane);
  }

  private end(lane: string): void {
    if (lane === UNKEYED) this.isInheriting = false;
    this.backlogs.get(lane)?.onEnd?.();
    this.backlogs.delete(lane);
  }
}
