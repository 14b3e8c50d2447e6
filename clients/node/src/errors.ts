// Decides whether an error is the message's fault.

import { inspect } from 'node:util';

export const CONFLICT = /^(40001|40P01)/;
const INVALID = /^(22|54)/;
// The server, the schema or another transaction is at fault.
const OUTAGE = /^(08|0A|25006|26|3F|40|42|53|55|57P|58|XX)/;
export const NO_COMMIT = 'a handler must not commit or roll back';

/** Throw it to dead-letter the message without further attempts. */
export class InvalidMessage extends Error {
  override name = 'InvalidMessage';
}

/** Throw it to have the message redelivered without counting a failure. */
export class RetryLater extends Error {
  override name = 'RetryLater';
}

/** A mistake that would affect every message. It is thrown instead of becoming a verdict. */
export class UsageError extends Error {
  override name = 'UsageError';
}

/** Part of the handler's work may have taken effect. */
export class TransactionEnded extends Error {
  override message = 'the handler ended the transaction';
}

export function requireFunction(name: string, value: unknown): void {
  if (typeof value !== 'function') throw new UsageError(`${name} must be a function`);
}

export function asError(thrown: unknown): Error {
  return thrown instanceof Error ? thrown : new Error(inspect(thrown), { cause: thrown });
}

/** Query builders wrap the driver's error. Only PostgreSQL's errors have a severity. */
export function sqlstate(error: unknown): string {
  for (let depth = 0; typeof error === 'object' && error && depth < 10; depth++) {
    if ('severity' in error && 'code' in error) return String(error.code);
    error = 'cause' in error ? error.cause : undefined;
  }
  return '';
}

export function classify(error: unknown): 'invalid' | 'later' | 'outage' | 'failure' {
  if (error instanceof RetryLater) return 'later';
  if (error instanceof TransactionEnded) return 'invalid';
  const state = sqlstate(error);
  if (error instanceof InvalidMessage || INVALID.test(state)) return 'invalid';
  return OUTAGE.test(state) ? 'outage' : 'failure';
}

/** In ASCII, because the error may quote the very bytes that PostgreSQL rejected. */
export function describe(text: string): string {
  return text.slice(0, 2000).replace(/[^ -~]/g,
    (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`);
}
