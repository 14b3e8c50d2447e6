// What this process remembers of failing messages between their deliveries. It is shared by all
// inboxes, because a program may create one for each delivery.

import { nameOf } from '../messages/values.js';
import type { Message, Position } from '../types.js';

const MAX_MESSAGES = 10_000;

interface Failures {
  /** The time of the first transient error. */
  since?: number;
  /** A side effect's last error that counted. */
  error?: Error;
  /** How many attempts of a side effect ended in RetryLater. */
  postponed: number;
  /** The retry verdicts for a handler's errors: how many, and whether operators see them. */
  retries?: { count: number; isListed: boolean };
}

interface Consumer {
  consumer: string;
  retryForMs: number;
}

const remembered = new Map<string, Failures>();

function entryName({ consumer }: Consumer, message: Message | Position): string {
  return `${consumer}\0${nameOf(message)}`;
}

export function failuresOf(db: Consumer, message: Message | Position): Failures {
  const name = entryName(db, message);
  const failures = remembered.get(name) ?? { postponed: 0 };
  remembered.set(name, failures);
  if (remembered.size > MAX_MESSAGES) remembered.delete(remembered.keys().next().value as string);
  return failures;
}

/** Notes a transient error, and tells whether they have lasted so long that they count. */
export function isOverdue(db: Consumer, message: Message | Position): boolean {
  const since = failuresOf(db, message).since ??= performance.now();
  return performance.now() - since >= db.retryForMs;
}

export function forgetFailures(db: Consumer, message: Message | Position): void {
  if (remembered.size > 0) remembered.delete(entryName(db, message));
}
