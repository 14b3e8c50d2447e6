// Claims messages and runs their handlers in one transaction.

import { setTimeout as sleep } from 'node:timers/promises';
import type { Database, Value } from './database.js';
import { deadLetter, reasonOf } from './dead.js';
import {
  NO_COMMIT, TransactionEnded, UsageError, asError, classify, requireFunction, sqlstate,
} from './errors.js';
import { isPosition, keyOf } from './messages.js';
import { resend } from './publish.js';
import type { Handler, Message, Position, Result } from './types.js';

const IN_FAILED_TRANSACTION = '25P02';
const UNDEFINED_OBJECT = '42704';

/** Messages that share a claim. */
export type Run<M> = [M, ...M[]];

function claim<Tx>(db: Database<Tx>, tx: Tx, messages: Run<Message | Position>) {
  const [first] = messages;
  if (isPosition(first)) {
    return db.query<Value<string>>(tx, db.sql.claimPositions, first.stream, db.consumer,
      messages.filter(isPosition).map(({ position }) => String(position)),
      first.after?.toString() ?? null, db.maxWait);
  }
  if (messages.length === 1) {
    return db.query<Value<string>>(
      tx, db.sql.claim, keyOf(first), db.consumer, db.content(first), db.maxWait);
  }
  return db.query<Value<string>>(tx, db.sql.claimMany, messages.map(keyOf), db.consumer,
    messages.map((message) => db.content(message)), db.maxWait);
}

/** Drivers report a lost connection with a plain Error, just like a handler's own. */
function isConnected<Tx>(db: Database<Tx>, tx: Tx): Promise<boolean> {
  return db.query(tx, 'SELECT').then(
    () => true, (error: unknown) => sqlstate(error) === IN_FAILED_TRANSACTION);
}

export async function processRun<Tx, M extends Message | Position>(
  db: Database<Tx>, messages: Run<M>, handler: Handler<Tx, M>,
): Promise<Result[]> {
  requireFunction('the handler', handler);
  const isBatch = messages.length > 1;
  for (let failures = 1; ; failures++) {
    // Until a handler throws, an error without a SQLSTATE comes from the driver.
    const progress = { outcomes: [] as string[], handlerFailed: false };
    try {
      await db.commit(async (tx) => {
        progress.outcomes = [];
        progress.outcomes = (await claim(db, tx, messages)).rows.map(({ value }) => value);
        if (isBatch) await db.query(tx, db.sql.forbidCommit);
        for (const [i, message] of messages.entries()) {
          if (progress.outcomes[i] !== 'claimed') continue;
          try {
            await handler(tx, message);
          } catch (error) {
            progress.handlerFailed = !sqlstate(error) && await isConnected(db, tx);
            throw error;
          }
          // Fails after a swallowed error, where COMMIT would roll back silently.
          const { rows } = await db.query<Value<number>>(tx, db.sql.finish);
          if (!rows[0]?.value) throw isBatch ? new UsageError(NO_COMMIT) : new TransactionEnded();
        }
        if (isBatch) await db.query(tx, db.sql.allowCommit);
      });
    } catch (error) {
      if (error instanceof UsageError) throw error;
      if (sqlstate(error) === UNDEFINED_OBJECT && reasonOf(asError(error)).includes(NO_COMMIT)) {
        throw new UsageError(NO_COMMIT, { cause: error });
      }
      const kind = classify(error);
      const counts = progress.handlerFailed || (progress.outcomes.length > 0 && sqlstate(error));
      if (kind === 'outage' || (kind !== 'invalid' && !counts)) {
        const result = await db.retry(error);
        return messages.map(() => result);
      }
      if (isBatch) {
        // Halving finds the culprit without savepoints, even if it fails at commit.
        const half = messages.length >> 1;
        return [...await processRun(db, messages.slice(0, half) as Run<M>, handler),
          ...await processRun(db, messages.slice(half) as Run<M>, handler)];
      }
      if (kind === 'later') return [await db.retry(error)];
      if (kind === 'invalid' || failures >= db.attempts) {
        return [await deadLetter(db, messages[0], asError(error))];
      }
      await sleep(db.pauseMs * failures);
      continue;
    }
    return await settle(db, messages, progress.outcomes);
  }
}

/** Turns committed outcomes into verdicts. Retrying is safe for any future outcome. */
export async function settle<Tx>(
  db: Database<Tx>, messages: (Message | Position)[], outcomes: string[],
): Promise<Result[]> {
  const isDone = (outcome?: string) => outcome === 'claimed' || outcome === 'duplicate';
  const errors = db.options.publish &&
    await resend(db, messages.filter((_, i) => isDone(outcomes[i])).map(keyOf));
  const results: Result[] = [];
  for (const [i, message] of messages.entries()) {
    const outcome = outcomes[i] ?? '';
    if (outcome === 'mismatch') results.push(await deadLetter(db, message));
    else if (errors?.has(keyOf(message))) results.push(await db.retry(errors.get(keyOf(message))));
    else results.push({ verdict: isDone(outcome) ? 'ack' : 'retry', outcome });
  }
  return results;
}
