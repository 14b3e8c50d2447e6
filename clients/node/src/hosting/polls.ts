// What a loop's requests for work have found, as runDue() needs to know it.

import { reasonOf } from '../messages/error_text.js';

export class Polls {
  isRunning = false;
  /** Why the last one failed. */
  failure: string | undefined;
  /** When the last one began, if it found nothing while nothing was running. */
  drainedAt = -Infinity;

  async watch<T>(poll: Promise<T>): Promise<T> {
    this.isRunning = true;
    this.drainedAt = -Infinity;
    try {
      const result = await poll;
      this.failure = undefined;
      return result;
    } catch (error) {
      this.failure = reasonOf(error);
      throw error;
    } finally {
      this.isRunning = false;
    }
  }
}
