// Timers around asynchronous work.

import { once } from 'node:events';
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises';

/** Runs a job, which must not throw, at intervals until the work ends. */
export async function repeating<T>(
  milliseconds: number, job: () => Promise<unknown>, work: () => Promise<T>,
): Promise<T> {
  let running: Promise<unknown> | undefined;
  const timer = setInterval(() => {
    running ??= job().finally(() => { running = undefined; });
  }, milliseconds);
  try {
    return await work();
  } finally {
    clearInterval(timer);
    await running;
  }
}

/** Stops waiting after that time. The work goes on. */
export function within<T>(milliseconds: number, what: string, work: Promise<T>): Promise<T> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => {
      reject(new Error(`${what} took more than ${String(milliseconds)} ms`));
    }, milliseconds);
    const stopTimer = () => { clearTimeout(timer); };
    work.then(stopTimer, stopTimer);
    work.then(resolve, reject);
  });
}

/** Whether the work ends in time, be it with an error. */
export function settlesWithin(milliseconds: number, work: Promise<unknown>): Promise<boolean> {
  return within(milliseconds, 'it', work.then(() => true, () => true)).catch(() => false);
}

/** Returns early if the signal is aborted. An infinite pause does not keep the process alive. */
export async function pause(milliseconds: number, signal: AbortSignal): Promise<void> {
  if (milliseconds < Infinity) await sleep(milliseconds, undefined, { signal }).catch(() => undefined);
  else if (!signal.aborted) await once(signal, 'abort');
}

/** The wait after some failures in a row: 100 ms, 200 ms and so on, up to the longest. */
export function backoff(failures: number, longestMs: number): number {
  return Math.min(50 * 2 ** failures, longestMs);
}

/** Wakes a loop. If it rings while the loop is busy, the next wait ends at once. */
export class Alarm {
  private hasRung = false;
  private onRing: (() => void) | undefined;

  ring(): void {
    this.hasRung = true;
    this.onRing?.();
  }

  async wait(milliseconds: number): Promise<void> {
    let timer;
    if (!this.hasRung) {
      await new Promise<void>((resolve) => {
        this.onRing = resolve;
        if (milliseconds < Infinity) timer = setTimeout(resolve, milliseconds);
      });
    }
    clearTimeout(timer);
    this.onRing = undefined;
    // What ends in the same turn of the event loop then joins the same batch.
    await nextTurn();
    this.hasRung = false;
  }
}
