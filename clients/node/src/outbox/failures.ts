// What the database and the log are told about an outgoing message that has failed.

import { interval } from '../database/statements.js';
import { EffectInProgress, EffectThrew, EffectUnsettled } from '../effects/effects.js';
import { reasonOf } from '../messages/error_text.js';
import { delayInLoop } from '../messages/errors.js';
import { LogEvent, type RunnerLog } from '../messages/events.js';
import type { Unsent } from './outgoing.js';
import { isInvalid } from './publish.js';

export interface Failure {
  reason: string;
  retry: boolean;
  /** An interval, or null for the schedule's delay. */
  after: string | null;
}

/** What an effect threw is the operator's only evidence, so later tries leave it stored. */
function reasonToStore(error: Error, stored: string | null): string {
  if (error instanceof EffectThrew) return error.storedForm;
  if (error instanceof EffectUnsettled && stored && EffectThrew.isStoredForm(stored)) return stored;
  return reasonOf(error);
}

export function failureOf(error: Error, tryNumber = 1, storedReason: string | null = null): Failure {
  const delayMs = delayInLoop(error, tryNumber);
  return {
    reason: reasonToStore(error, storedReason),
    retry: !isInvalid(error),
    after: delayMs === undefined ? null : interval(delayMs),
  };
}

export function logFailure(log: RunnerLog, { key }: Unsent, error: Error): void {
  if (error instanceof EffectInProgress) return; // that attempt reports its own failure
  log.write(isInvalid(error) ? LogEvent.OutgoingParked : LogEvent.OutgoingLeft, { id: key, error });
}
