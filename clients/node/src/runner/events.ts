// What a runner logs, and at which level.

import { explain, log } from '../messages/log_text.js';
import type { Logger } from '../types.js';

export enum LogEvent {
  WaitingForDatabase = 'waiting for the database',
  WaitingForBroker = 'waiting for the broker',
  ConnectionDiscarded = 'discarded a database connection',
  ClaimWaiting = 'its claim has been waiting',
  Stored = 'stored for a retry',
  Parked = 'parked',
  Mismatch = 'stored as a mismatch: its id has been used with other content',
  Unstorable = 'cannot be stored',
  ProcessedDespiteError = 'processed despite an error',
  SuspectedOfCrash = 'its last try never ended, so it may have killed a process',
  RetryFailed = 'its retry failed',
  OutgoingLeft = 'a message that it sent is left to the sweeper',
  OutgoingParked = 'a message that it sent is parked',
  SweepFailed = 'a sweep failed',
  ObserveFailed = 'observe failed',
}

/** These need an operator. The others are warnings. */
const ERRORS = new Set([
  LogEvent.Parked, LogEvent.Mismatch, LogEvent.Unstorable, LogEvent.RetryFailed,
  LogEvent.OutgoingParked, LogEvent.ObserveFailed,
]);

export class RunnerLog {
  constructor(readonly consumer: string, readonly logger: Logger) {}

  write(event: LogEvent, about: { id?: string; error?: unknown; detail?: string }): void {
    const detail = 'error' in about ? explain(about.error) : about.detail;
    log(this, ERRORS.has(event) ? 'error' : 'warn', detail ? `${event} ${detail}` : event, about.id);
  }
}
