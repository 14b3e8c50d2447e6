// What the database and the log are told about an outgoing message that has failed.

import { interval } from '../database/statements.js';
import type { Definition } from '../destinations/effect_definitions.js';
import type { Tally } from '../destinations/tally.js';
import { EffectInProgress, EffectThrew, EffectUnsettled } from '../effects/unknown_outcomes.js';
import { reasonOf } from '../messages/error_text.js';
import { delayInLoop } from '../messages/errors.js';
import { LogEvent, type RunnerLog } from '../messages/events.js';
import type { Unsent } from './outgoing.js';
import { isInvalid } from './publisher.js';

interface Reporter {
  log: RunnerLog;
  effects: ReadonlyMap<string, Definition>;
}

/** A row of the statement unsentReport. */
export interface Reported {
  id: string;
  fate: 'scheduled' | 'parked' | 'stale';
}

export interface Failure {
  reason: string;
  retry: boolean;
  /** An interval, or null for the schedule's delay. */
  after: string | null;
}

function reasonToStore(error: Error, stored: string | null): string {
  if (error instanceof EffectThrew) return error.storedForm;
  if (error instanceof EffectUnsettled) return error.toStore(stored);
  return reasonOf(error);
}

/** The error that says whether to park or delay the message. */
function verdictOf(error: Error): Error {
  return error instanceof EffectThrew ? error.verdict ?? error : error;
}

export function failureOf(error: Error, tryNumber = 1, storedReason: string | null = null): Failure {
  const delayMs = delayInLoop(verdictOf(error), tryNumber);
  return {
    reason: reasonToStore(error, storedReason),
    retry: !isInvalid(verdictOf(error)),
    after: delayMs === undefined ? null : interval(delayMs),
  };
}

export function logFailure({ log, effects }: Reporter, { key, destination }: Unsent, error: Error): void {
  // An attempt in progress reports its own failure, and an invalid message is logged once it is parked.
  if (error instanceof EffectInProgress || isInvalid(verdictOf(error))) return;
  const hasWindow = effects.get(destination)?.effect.idempotencyWindowMs != null;
  log.write(hasWindow ? LogEvent.EffectLeft : LogEvent.OutgoingLeft, { id: key, error });
}

/** Once the database has parked it. */
export function noteParking({ log, tally }: { log: RunnerLog; tally: Tally }, id: string, error: Error): void {
  tally.parked++;
  log.write(LogEvent.OutgoingParked, { id, error });
}
