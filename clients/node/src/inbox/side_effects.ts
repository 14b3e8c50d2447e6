// Side effects outside the database, with a two-phase record.

import { type Claimant, checkQuery, translateFailedCheck } from '../database/commit_check.js';
import { type Value, isDuration } from '../database/database.js';
import { interval, literal } from '../database/statements.js';
import { reasonOf } from '../messages/error_text.js';
import {
  InvalidMessage, RetryLater, UsageError, asError, classify, requireFunction, throwIfNoVerdict,
} from '../messages/errors.js';
import { ValueReturned, requireNothing } from '../messages/returned.js';
import { bytesOf, contentOf, dead, keyOf, withFingerprint, withValue } from '../messages/values.js';
import { trackSending } from '../outbox/send.js';
import type { RunningHandler } from '../runner/running_handlers.js';
import { repeating } from '../timers.js';
import type { ActOptions, Message, Result } from '../types.js';
import { deadLetter } from './dead_letters.js';
import { failuresOf, isOverdue } from './failure_memory.js';
import type { InboxDatabase } from './inbox_database.js';
import { settle } from './process.js';
import { retry } from './verdicts.js';

interface Begun {
  outcome: string;
  attempt: number | null;
}

async function begin<Tx>(
  db: InboxDatabase<Tx>, message: Message, lease: string, handlers: RunningHandler[],
): Promise<Begun> {
  const id = keyOf(message);
  // The same names may belong to another inbox, so the server is asked whether they are held.
  const mayBeHeld = handlers.some((each) => each.consumer === db.consumer && each.id === id);
  const rows = await withFingerprint(db.fingerprint, (fingerprint) => db.rows(db.sqlFor(fingerprint).begin,
    id, db.consumer, contentOf(message, fingerprint), lease, mayBeHeld ? '0' : db.maxWait));
  const begun = rows[0] as Begun;
  if (mayBeHeld && begun.outcome === 'busy') {
    throw new UsageError('act() would wait for the claim of the handler that calls it. ' +
      "Send a message to one of the runner's effects instead.");
  }
  return begun;
}

/** Notes a side effect that was performed or found done. Throws if the same try has skipped it as its own duplicate. */
export function refuseRepetition(handlers: RunningHandler[], consumer: string, id: string, { outcome }: Result): void {
  const names = `${consumer}\0${id}`;
  // Only a duplicate counts, because the same names may belong to another inbox.
  if (outcome === 'duplicate' && handlers.some(({ acts }) => acts?.has(names))) {
    throw new UsageError('this handler has already called act() with the same id and consumer, ' +
      "so the second side effect was not performed; use another consumer's name for it");
  }
  for (const handler of handlers) (handler.acts ??= new Set()).add(names);
}

export async function act<Tx, M extends Message, T>(
  db: InboxDatabase<Tx>, message: M, effect: (message: M) => T,
  { wasDone, onDone, leaseMs = 60_000 }: ActOptions<Tx, M, Awaited<T>>, handlers: RunningHandler[],
): Promise<Result> {
  if (!isDuration(leaseMs) || !leaseMs) throw new UsageError('leaseMs must be positive and finite');
  requireFunction('the effect', effect);
  if (wasDone !== undefined) requireFunction('wasDone', wasDone);
  if (onDone !== undefined) requireFunction('onDone', onDone);
  const lease = interval(leaseMs);
  let key: string, outcome: string, attempt: number | null;
  try {
    key = keyOf(message);
    ({ outcome, attempt } = await begin(db, message, lease, handlers));
  } catch (error) {
    return classify(error) === 'invalid' ? deadLetter(db, message, asError(error)) : retry(error);
  }
  let value: Awaited<T> | undefined;

  const renew = () => db.call(db.sql.extend, key, lease, attempt).catch((error: unknown) => {
    process.emitWarning(`could not renew the lease of ${JSON.stringify(key)}: ${String(error)}`);
  });

  async function ask(): Promise<boolean> {
    const answer: unknown = await wasDone?.(message);
    if (typeof answer === 'boolean') return answer;
    if (answer != null) throw new UsageError('wasDone must return true, false or undefined');
    throw new Error('it is unknown whether the side effect has happened');
  }

  /** Returns an error that ends the attempt, and throws any other. */
  async function perform(): Promise<Error | undefined> {
    try {
      value = await effect(message);
      if (!onDone || onDone.length < 3) requireNothing(value, ', or give onDone a third parameter for it');
      return undefined;
    } catch (error) {
      if (error instanceof InvalidMessage || error instanceof RetryLater) return error;
      throwIfNoVerdict(error);
      // The effect may still be under way, so wasDone cannot tell before the lease has ended.
      if (classify(error) !== 'transient' || isOverdue(db, message)) {
        failuresOf(db, message).error = asError(error);
      }
      throw error;
    }
  }

  /** As perform(), after a takeover. */
  async function reconcile(earlierAttempts: number): Promise<Error | undefined> {
    if (await ask()) return undefined;
    const { error, postponed } = failuresOf(db, message);
    return error && earlierAttempts - postponed >= db.attempts ? error : perform();
  }

  async function giveUp(error: Error): Promise<Result> {
    if (error instanceof RetryLater) {
      await db.call(db.sql.abandon, key, attempt);
      failuresOf(db, message).postponed++;
      return retry(error);
    }
    if (db.options.storeDead !== false) {
      await db.call(db.sql.deadAttempt, key, reasonOf(error), bytesOf(message.body), attempt);
    } else if (error instanceof InvalidMessage && !(error instanceof ValueReturned)) { // otherwise a replay must reconcile first
      await db.call(db.sql.abandon, key, attempt);
    }
    return dead(error, db.options.storeDead === false ? undefined : 'parked');
  }

  const isCompleted = (prefix: string) => `(SELECT state = 'completed'
    FROM ${prefix}idem_status(${literal(key)}::text, ${literal(db.consumer)}))`;

  async function complete(tx: Tx): Promise<void> {
    const { rows: [completed] } = await db.query<Value<boolean> & Claimant>(
      tx, db.sql.complete, key, db.consumer, attempt);
    if (!completed?.value || !onDone) return;
    trackSending(tx, completed.prefix);
    await onDone(tx, message, value);
    await db.query(tx, checkQuery(tx, completed.role, isCompleted(completed.prefix))).catch(translateFailedCheck);
  }

  async function hasCommitted(): Promise<boolean> {
    return await db.commit((tx) => db.value(tx, `SELECT ${isCompleted(db.sql.prefix)} AS value`)) === true;
  }

  try {
    const interrupted = outcome === 'needs_reconciliation' && wasDone !== undefined;
    if (interrupted) {
      attempt = await db.call<number>(db.sql.takeover, key, lease) ?? null;
      outcome = 'in_progress';
    }
    if (attempt !== null) {
      const earlier = attempt - 1;
      const failure = await repeating(leaseMs / 3, renew, () => interrupted ? reconcile(earlier) : perform());
      if (failure) return await giveUp(failure);
      await db.commit(complete, { hasCommitted });
      outcome = 'claimed';
    }
  } catch (error) {
    return retry(error); // the attempt stays open until its lease ends
  }
  const [result] = await settle(db, [message], [outcome]) as [Result];
  return outcome === 'claimed' ? withValue(result, value) : result;
}
