// Decides whether an error is the message's fault.

import { inspect } from 'node:util';

export const CONFLICT = /^(40001|40P01)/;
const INVALID = /^(22|54)/;
// The server, the schema or another transaction is at fault.
const OUTAGE = /^(08|0A|25006|25P03|26|3F|40|42|53|55|57014|57P|58|XX)/;
// The codes of Node.js, fetch() and Prisma for a peer that is unreachable or slow.
const NETWORK = new RegExp('^(ECONN(REFUSED|RESET|ABORTED)|ETIMEDOUT|EPIPE|ENOTFOUND|EAI_AGAIN' +
  '|E(HOST|NET)(UNREACH|DOWN)|UND_ERR_(SOCKET|[A-Z]+_TIMEOUT)|P100[128]|P1017|P202[48])$');
const HTTP_UNAVAILABLE: unknown[] = [408, 429, 502, 503, 504];
const JOB_MOVED = ['DelayedError', 'WaitingError', 'WaitingChildrenError'];
export const NO_COMMIT = 'a handler must not commit or roll back';
export const NOT_AWAITED = 'a query that the handler did not await aborted the transaction';

/** Throw it if repeating cannot help: the message is parked without further attempts. */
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

/** Throws an error that is meant for the caller. With its own, a BullMQ job asks to run later. */
export function throwIfNoVerdict(error: unknown): void {
  if (error instanceof UsageError) throw error;
  if (!(error instanceof Error)) return;
  if (JOB_MOVED.includes(error.name) || error.message === 'bullmq:rateLimitExceeded') throw error;
}

export function requireFunction(name: string, value: unknown): void {
  if (typeof value !== 'function') throw new UsageError(`${name} must be a function`);
}

export function asError(thrown: unknown): Error {
  return thrown instanceof Error ? thrown : new Error(inspect(thrown), { cause: thrown });
}

type Fields = Record<string, unknown>;

// Where libraries keep the error that they wrap: most in cause, Sequelize in parent, TypeORM in
// driverError, Prisma in meta.driverAdapterError, and an AggregateError in errors[0].
const WRAPPED = ['cause', 'parent', 'driverError', 'meta', 'driverAdapterError', 'errors', '0'];

/** Returns the error and what it wraps, outermost first. */
export function causes(error: unknown): Fields[] {
  const found = new Set([error]);
  const objects: Fields[] = [];
  for (const each of found) {
    if (typeof each !== 'object' || !each || objects.length === 20) continue;
    objects.push(each as Fields);
    for (const key of WRAPPED) found.add(Reflect.get(each, key));
  }
  return objects;
}

/** Only PostgreSQL's errors have a severity. Prisma has its own codes, and keeps the original. */
export function sqlstate(error: unknown): string {
  for (const each of causes(error)) {
    const code = 'severity' in each ? each.code : each.originalCode;
    if (typeof code === 'string') return code;
  }
  return '';
}

function isUnreachable(error: Fields): boolean {
  // HTTP clients have the status in the error or in its response.
  const holders = [error, error.response].map((each) => Object(each) as Fields);
  return (typeof error.code === 'string' && NETWORK.test(error.code)) || error.name === 'TimeoutError' ||
    holders.some((each) => HTTP_UNAVAILABLE.includes(each.status ?? each.statusCode));
}

/** The outermost error that is recognized decides. */
export function classify(error: unknown): 'invalid' | 'later' | 'transient' | 'failure' {
  for (const each of causes(error)) {
    if (each instanceof RetryLater) return 'later';
    if (each instanceof InvalidMessage || each instanceof TransactionEnded) return 'invalid';
    if (isUnreachable(each)) return 'transient';
  }
  const state = sqlstate(error);
  if (INVALID.test(state)) return 'invalid';
  return OUTAGE.test(state) ? 'transient' : 'failure';
}

export function reasonOf(thrown: unknown): string {
  const error = asError(thrown);
  // A query builder's error may only quote the statement.
  const cause = causes(error).slice(1).findLast((each) => each instanceof Error);
  return describe((cause ? `${String(cause)}; ` : '') + String(error));
}

/** In ASCII, because the error may quote the very bytes that PostgreSQL rejected. */
export function describe(text: string): string {
  return text.slice(0, 2000).replace(/[^ -~]/g,
    (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`);
}
