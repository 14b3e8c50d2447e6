// Runs the jobs of each key one after another, in the order of the calls.

import { UnstorableMessage } from '../messages/errors.js';

export class Lanes {
  /** Settles when the last job of each key has left its lane. */
  private readonly tails = new Map<string, Promise<void>>();

  isEmpty(key: string): boolean {
    return !this.tails.has(key);
  }

  /** Waits for the jobs that are in the lane now. */
  async whenEmpty(key: string): Promise<void> {
    await this.tails.get(key);
  }

  /**
   * A job may let the next one begin early, by calling leave(). If it fails before that, its
   * message will be delivered again, so the jobs behind it fail too instead of overtaking it.
   */
  run<T>(key: string, job: (leave: () => void) => Promise<T>): Promise<T> {
    let leave: () => void;
    const left = new Promise<void>((resolve) => { leave = resolve; });
    const result = (this.tails.get(key) ?? Promise.resolve()).then(() => job(leave));
    const tail = Promise.race([left, result]).then(() => undefined, (error: unknown) => {
      if (!(error instanceof UnstorableMessage)) throw error;
    });
    this.tails.set(key, tail);
    const free = () => {
      if (this.tails.get(key) === tail) this.tails.delete(key);
    };
    // The caller learns of a failure only after this, so that it can repeat the call at once.
    return tail.then(free, free).then(() => result);
  }
}
