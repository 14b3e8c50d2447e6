// Decides whether an error is the message's fault.

import { inspect } from 'node:util';

const CONNECTION_LOST = /^(08|57P)/;
const READ_ONLY = '25006';
const INVALID = /^(22|54)/;
// The server, the schema or another transaction is at fault.
const OUTAGE = /^(08|0A|25006|25P03|26|3F|40|42|53|55|57014|57P|58|XX)/;
// The codes of Node.js, fetch() and Prisma for a peer that is unreachable or slow.
const NETWORK = new RegExp('^(ECONN(REFUSED|RESET|ABORTED)|ETIMEDOUT|EPIPE|ENOTFOUND|EAI_AGAIN' +
  '|E(HOST|NET)(UNREACH|DOWN)|UND_ERR_(SOCKET|[A-Z]+_TIMEOUT)|P100[128]|P1017|P202[48])$');
const HTTP_UNAVAILABLE: unknown[] = [408, 429, 502, 503, 504];
const MAX_CAUSES = 100;
const JOB_MOVED = ['DelayedError', 'WaitingError', 'WaitingChildrenError'];
/** For what a loop retries, which a delay of zero would make spin. */
const SHORTEST_DELAY_MS = 500;
/** So many tries of a message may ask for less than that. */
const QUICK_TRIES = 10;
export const ENDED = 'the handler ended the transaction';
export const NO_COMMIT = 'a handler must not commit or roll back';
export const LEFT_OPEN = "the pool's connection stays in a transaction; only tryOnce() may run inside a test's";
export const NOT_AWAITED = 'a query that the handler did not await aborted the transaction';
export const ROLLED_BACK = 'the transaction was rolled back by a hook, or by a query that the handler did not await';

/** Throw it if repeating cannot help: the message is parked without further attempts. */
export class InvalidMessage extends Error {
  override name = 'InvalidMessage';
}

export interface RetryLaterOptions {
  /** When a runner makes the next try, as for a Retry-After header. Default: on the schedule. */
  afterMs?: number | undefined;
  cause?: unknown;
}

/** Throw it to have the message tried again later. process() does not count it as a failure. */
export class RetryLater extends Error {
  override name = 'RetryLater';
  declare readonly afterMs?: number;

  constructor(message?: string, options?: RetryLaterOptions) {
    super(message, options);
    // A Retry-After header that is missing or holds a date yields NaN, which must not matter.
    if (Number.isFinite(options?.afterMs)) this.afterMs = Math.max(0, options?.afterMs ?? 0);
  }
}

/** A mistake that would affect every message. It is thrown instead of becoming a verdict. */
export class UsageError extends Error {
  override name = 'UsageError';
}

/** The runner is stopping. Leave the message unacknowledged. */
export class RunnerStopped extends Error {
  override name = 'RunnerStopped';
  override message = 'the runner is stopping';
}

/** The database refuses to store the message in any form. Reject it, without requeueing. */
export class UnstorableMessage extends Error {
  override name = 'UnstorableMessage';
}

/** Without polling, a call has given up waiting for the database. */
export class DatabaseUnavailable extends Error {
  constructor(reason: string, options?: ErrorOptions) {
    super(`the database is unavailable: ${reason}`, options);
  }
}

/** Part of the handler's work may have taken effect. */
export class TransactionEnded extends Error {
  constructor(message = ENDED, options?: ErrorOptions) {
    super(message, options);
  }
}

/** The adapter has reported a commit that has not happened. */
export class CommitNotConfirmed extends Error {
  override message = 'the server has not confirmed the commit; a hook of the database library may have ' +
    'ignored an error or rolled back, or a transaction was left open';
}

/**
 * A handler may come with its own copy of the package, as in a bundle. The errors of all copies get
 * the same mark, which instanceof then accepts. Their names would not do, because other libraries
 * use them too.
 */
function shareWithOtherCopies(name: string, type: { prototype: Error }): void {
  const mark = Symbol.for(`idem-inbox.${name}`);
  Object.defineProperty(type.prototype, mark, { value: true });
  Object.defineProperty(type, Symbol.hasInstance, {
    // A subclass inherits this method, and must not take every marked error for its own.
    value(this: unknown, value: unknown): boolean {
      return this === type ? mark in Object(value) : Function.prototype[Symbol.hasInstance].call(this, value);
    },
  });
}

const SHARED = { InvalidMessage, RetryLater, RunnerStopped, TransactionEnded, UnstorableMessage, UsageError };
for (const [name, type] of Object.entries(SHARED)) shareWithOtherCopies(name, type);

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

// Where libraries keep the errors that they wrap: an AggregateError in errors, most in cause,
// Sequelize in parent, TypeORM in driverError, and Prisma in meta.driverAdapterError.
const WRAPPED = ['errors', 'cause', 'parent', 'driverError', 'meta', 'driverAdapterError'];

/** Returns the error and what it wraps, depth first. */
export function causes(error: unknown): Fields[] {
  const found = new Set<Fields>();
  function visit(each: unknown): void {
    if (typeof each !== 'object' || !each) return;
    if (found.has(each as Fields) || found.size === MAX_CAUSES) return;
    found.add(each as Fields);
    if (Array.isArray(each)) each.forEach(visit);
    else for (const key of WRAPPED) visit(Reflect.get(each, key));
  }
  visit(error);
  return [...found];
}

/** Only PostgreSQL's errors have a severity. Prisma has its own codes, and keeps the original. */
function ownSqlstate(error: Fields): string {
  const code = 'severity' in error ? error.code : error.originalCode;
  return typeof code === 'string' ? code : '';
}

export function sqlstate(error: unknown): string {
  return causes(error).map(ownSqlstate).find((state) => state) ?? '';
}

/** Whether the server has refused or ended the session. A database that allows no connections says 55000 too. */
export function isFatal(error: unknown): boolean {
  return causes(error).some(({ severity }) => severity === 'FATAL');
}

export function isConnectionLost(error: unknown): boolean {
  return CONNECTION_LOST.test(sqlstate(error));
}

export function isReadOnly(error: unknown): boolean {
  return sqlstate(error) === READ_ONLY;
}

function isUnreachable(error: Fields): boolean {
  // HTTP clients have the status in the error or in its response.
  const holders = [error, error.response].map((each) => Object(each) as Fields);
  return (typeof error.code === 'string' && NETWORK.test(error.code)) || error.name === 'TimeoutError' ||
    holders.some((each) => HTTP_UNAVAILABLE.includes(each.status ?? each.statusCode ?? each.status_code));
}

/** The first error that is recognized decides. */
export function classify(error: unknown): 'invalid' | 'later' | 'transient' | 'failure' {
  for (const each of causes(error)) {
    if (each instanceof RetryLater) return 'later';
    if (each instanceof InvalidMessage || each instanceof TransactionEnded) return 'invalid';
    if (isUnreachable(each) || OUTAGE.test(ownSqlstate(each))) return 'transient';
    if (INVALID.test(ownSqlstate(each))) return 'invalid';
  }
  return 'failure';
}

/** The delay that the error asks for, if any. */
export function delayOf(error: unknown): number | undefined {
  if (classify(error) !== 'later') return undefined;
  const { afterMs } = causes(error).find((each) => each instanceof RetryLater) as RetryLater;
  return afterMs === undefined ? undefined : Math.max(afterMs, 0);
}

/** The same for what a loop retries. */
export function delayInLoop(error: unknown, tryNumber: number): number | undefined {
  const delayMs = delayOf(error);
  if (delayMs === undefined || (delayMs > 0 && tryNumber <= QUICK_TRIES)) return delayMs;
  return Math.max(delayMs, SHORTEST_DELAY_MS);
}
