import { RunnerStopped } from '../messages/errors.js';
import { backoff } from '../timers.js';
import { LogEvent, type RunnerLog } from './events.js';
import type { Shutdown } from './shutdown.js';

const LONGEST_PAUSE_MS = 2000;

/** Repeats a job until the database lets it succeed, or the runner stops. */
export async function throughOutages<T>(
  { log, shutdown }: { log: RunnerLog; shutdown: Shutdown }, job: () => Promise<T>,
  isFinal?: (error: unknown) => boolean,
): Promise<T> {
  for (let failures = 1; ; failures++) {
    try {
      return await job();
    } catch (error) {
      if (error instanceof RunnerStopped || isFinal?.(error)) throw error;
      log.write(LogEvent.WaitingForDatabase, { error });
    }
    await shutdown.pause(backoff(failures, LONGEST_PAUSE_MS));
  }
}
