// Slows the deliveries of a key while its line is moving, so that the line gets shorter.
//
// Storing is faster than handling, so one failure would otherwise move all of a busy key's traffic
// into the database for good. Waiting for the whole line would not do either, because the key's
// deliveries would fill the broker's prefetch window and stop all other keys. So one delivery joins
// the line for every two letters that leave it.
//
// A line is moving from a letter's success until a failure, or until the next success is overdue.
// Any replica may take its letters, so the runner also looks up those that it has stored itself.

import { setTimeout as sleep } from 'node:timers/promises';

const LETTERS_PER_DELIVERY = 2;
/** In addition to twice the time of the line's latest try. */
const STALL_MS = 2000;
const FIRST_PAUSE_MS = 5;
const LOOKUP_MS = 250;
const LOOKUP_SIZE = 100;
// Nothing reports the end of a line that went idle, so after this many lines and ids, all are
// forgotten. A line that still moves is found again at its next success.
const MOST_REMEMBERED = 20_000;

/** Tells how many of a key's given letters precede the first open one. */
type CountClosed = (ids: string[]) => Promise<number>;

class Line {
  /** Of the open letters that deliveries have added. */
  readonly ids: string[] = [];
  /** Letters that have left, and for which no delivery has joined yet. */
  credit = 0;
  /** Tries in this process. */
  running = 0;
  tryMs = 0;
  movesUntil = -Infinity;
  lookedUpAt = performance.now();

  /** If this process has not stored that letter, it counts as one from further ahead. */
  advance(lastClosed: string): void {
    const closed = this.ids.splice(0, this.ids.indexOf(lastClosed) + 1);
    this.credit = this.ids.length > 0 ? this.credit + Math.max(1, closed.length) : 0;
    this.movesUntil = performance.now() + STALL_MS + 2 * this.tryMs;
  }

  async lookUp(countClosed: CountClosed): Promise<void> {
    const ids = this.ids.slice(0, LOOKUP_SIZE);
    const lastClosed = ids.slice(0, await countClosed(ids)).at(-1);
    this.lookedUpAt = performance.now();
    if (lastClosed !== undefined && this.ids.includes(lastClosed)) this.advance(lastClosed);
  }
}

export class Pacing {
  private readonly lines = new Map<string, Line>();
  private remembered = 0;
  /** How many webhooks each key has in its lane. */
  private readonly hurried = new Map<string, number>();

  constructor(private readonly stopping: AbortSignal) {}

  /** For the first delivery of a lane. */
  async wait(key: string, countClosed: CountClosed): Promise<void> {
    let pauseMs = FIRST_PAUSE_MS;
    while (!this.stopping.aborted) {
      const line = this.lineWithoutCredit(key);
      if (!line) return;
      if (line.running === 0 && performance.now() >= line.lookedUpAt + LOOKUP_MS) {
        await line.lookUp(countClosed);
      } else if (performance.now() < line.movesUntil) {
        await sleep(pauseMs);
        pauseMs = Math.min(2 * pauseMs, LOOKUP_MS);
      } else {
        return;
      }
    }
  }

  /** For a webhook, which waits in the lane behind the key's deliveries. */
  async hurrying(key: string, receive: () => Promise<void>): Promise<void> {
    this.hurried.set(key, (this.hurried.get(key) ?? 0) + 1);
    try {
      await receive();
    } finally {
      const left = (this.hurried.get(key) ?? 0) - 1;
      if (left > 0) this.hurried.set(key, left);
      else this.hurried.delete(key);
    }
  }

  noteJoined(key: string, id: string): void {
    const line = this.remember(key);
    line.ids.push(id);
    line.credit = Math.max(0, line.credit - LETTERS_PER_DELIVERY);
  }

  /** A delivery was tried directly. If it failed, its new line has yet to move. */
  noteNoLine(key: string): void {
    this.lines.delete(key);
  }

  /** Returns the function to call at the letter's end. */
  beginTry(key: string, id: string): (hasSucceeded: boolean) => void {
    const began = performance.now();
    const line = this.remember(key);
    line.running++;
    return (hasSucceeded) => {
      line.running--;
      if (hasSucceeded) {
        line.tryMs = performance.now() - began;
        line.advance(id);
      } else {
        line.movesUntil = -Infinity;
      }
    };
  }

  private lineWithoutCredit(key: string): Line | undefined {
    const line = this.lines.get(key);
    if (!line || line.ids.length === 0 || this.hurried.has(key)) return undefined;
    return line.credit < LETTERS_PER_DELIVERY ? line : undefined;
  }

  private remember(key: string): Line {
    if (this.remembered === MOST_REMEMBERED) {
      this.lines.clear();
      this.remembered = 0;
    }
    this.remembered++;
    const line = this.lines.get(key) ?? new Line();
    this.lines.set(key, line);
    return line;
  }
}
