// Side effects outside the database, with a two-phase record.

import { type Database, isDuration } from './database.js';
import { deadLetter, reasonOf } from './dead.js';
import {
  InvalidMessage, RetryLater, TransactionEnded, UsageError, asError, classify, requireFunction,
} from './errors.js';
import { bytesOf, keyOf } from './messages.js';
import { settle } from './process.js';
import { interval } from './sql.js';
import type { ActOptions, Message, Result } from './types.js';

interface Begun {
  outcome: string;
  attempt: number | null;
}

async function repeating<T>(
  milliseconds: number, job: () => Promise<unknown>, work: () => Promise<T>,
): Promise<T> {
  let running: Promise<unknown> | undefined;
  const timer = setInterval(() => {
    running ??= job().finally(() => { running = undefined; });
  }, milliseconds);
  try {
    return await work();
  } finally {
    clearInterval(timer);
    await running;
  }
}

export async function act<Tx, M extends Message>(
  db: Database<Tx>, message: M, effect: (message: M) => unknown,
  { wasDone, onDone, leaseMs = 60_000 }: ActOptions<Tx, M>,
): Promise<Result> {
  if (!isDuration(leaseMs) || !leaseMs) throw new UsageError('leaseMs must be positive and finite');
  requireFunction('the effect', effect);
  if (wasDone !== undefined) requireFunction('wasDone', wasDone);
  if (onDone !== undefined) requireFunction('onDone', onDone);
  const lease = interval(leaseMs);
  let key: string, outcome: string, attempt: number | null;
  try {
    key = keyOf(message);
    const { rows } = await db.commit((tx) => db.query(
      tx, db.sql.begin, key, db.consumer, db.content(message), lease, db.maxWait));
    [{ outcome, attempt }] = rows as [Begun];
  } catch (error) {
    return classify(error) === 'invalid' ? deadLetter(db, message, asError(error)) : db.retry(error);
  }

  const renew = () => db.call(db.sql.extend, key, lease, attempt).catch((error: unknown) => {
    process.emitWarning(`could not renew the lease of ${JSON.stringify(key)}: ${String(error)}`);
  });

  async function ask(): Promise<boolean> {
    const answer: unknown = await wasDone?.(message);
    if (typeof answer === 'boolean') return answer;
    if (answer != null) throw new UsageError('wasDone must return true, false or undefined');
    throw new Error('it is unknown whether the side effect has happened');
  }

  /** Returns the error of a side effect that did not happen; throws if that is unknown. */
  async function perform(isLast: boolean): Promise<Error | undefined> {
    try {
      await effect(message);
      return undefined;
    } catch (error) {
      if (error instanceof InvalidMessage || error instanceof RetryLater) return error;
      if (error instanceof UsageError || !isLast || !wasDone) throw error;
      return await ask() ? undefined : asError(error);
    }
  }

  async function giveUp(error: Error): Promise<Result> {
    if (error instanceof RetryLater) {
      await db.call(db.sql.abandon, key, attempt);
      return db.retry(error);
    }
    if (db.options.storeDead !== false) {
      await db.call(db.sql.deadAttempt, key, reasonOf(error), bytesOf(message.body), attempt);
    } else if (error instanceof InvalidMessage) { // otherwise a replay must reconcile first
      await db.call(db.sql.abandon, key, attempt);
    }
    return { verdict: 'dead', error };
  }

  async function complete(tx: Tx): Promise<void> {
    if (!await db.value(tx, db.sql.complete, key, db.consumer, attempt) || !onDone) return;
    await onDone(tx, message);
    if (!await db.value(tx, db.sql.isCompleted, key, db.consumer)) throw new TransactionEnded();
  }

  try {
    const interrupted = outcome === 'needs_reconciliation' && wasDone !== undefined;
    if (interrupted) {
      attempt = await db.call<number>(db.sql.takeover, key, lease) ?? null;
      outcome = 'in_progress';
    }
    if (attempt !== null) {
      const isLast = attempt >= db.attempts;
      const failure = await repeating(leaseMs / 3, renew,
        async () => interrupted && await ask() ? undefined : perform(isLast));
      if (failure) return await giveUp(failure);
      await db.commit(complete);
      outcome = 'claimed';
    }
  } catch (error) {
    return db.retry(error); // the attempt stays open until its lease ends
  }
  return (await settle(db, [message], [outcome]) as [Result])[0];
}
