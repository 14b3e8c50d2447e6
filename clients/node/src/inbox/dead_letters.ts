// Stores dead letters, whatever their ids and bodies are.

import { storeAsSubstitute, storeIfNew } from '../database/parking.js';
import { reasonOf } from '../messages/error_text.js';
import { NO_COMMIT, TransactionEnded, UsageError, classify } from '../messages/errors.js';
import { encodeIncoming } from '../messages/headers.js';
import { checkPayload, isTooLargeToRetry } from '../messages/sizes.js';
import { bytesOf, contentOf, dead, isPosition, keyOf } from '../messages/values.js';
import type { Fingerprint, Message, Position, Result } from '../types.js';
import type { InboxDatabase } from './inbox_database.js';
import { retry } from './verdicts.js';

/** The claim that a retry will replace. */
export interface Claim {
  fingerprint: Fingerprint;
  /** False if the claim itself raised the error. */
  returned: boolean;
}

/** Without an error, the message is a mismatch. Without a claim, it is not scheduled for a retry. */
export async function deadLetter<Tx>(
  db: InboxDatabase<Tx>, message: Message | Position, error?: Error, claim?: Claim,
): Promise<Result> {
  const reason = error ? reasonOf(error) : 'mismatch';
  const body = bytesOf(message.body);
  const mayRetry = classify(error) !== 'invalid';
  let state: Result['state'] = 'parked';
  async function asSubstitute(id: unknown): Promise<void> {
    await storeAsSubstitute(db, id, reason, body);
    // The id is known because the handler committed.
    if (error instanceof TransactionEnded) throw new UsageError(NO_COMMIT);
  }
  try {
    if (isPosition(message)) { // always stored: the stream must move on
      const outcome = await db.call<string>(db.sql.deadPosition, message.stream, reason, body,
        String(message.position), message.after?.toString() ?? null) ?? '';
      if (outcome === 'duplicate') await asSubstitute(keyOf(message));
      else if (outcome !== 'claimed') return { verdict: 'retry', outcome };
    } else if (db.options.storeDead === false) {
      state = undefined;
    } else {
      const stored = !claim || isTooLargeToRetry(body) ? undefined
        : await storeWhole(db, message, reason, claim.fingerprint, mayRetry);
      if (stored && error && mayRetry) state = 'retrying';
      if (stored === undefined) {
        checkPayload(body);
        if (!error) await db.call(db.sql.dead, keyOf(message), reason, body);
        else if (!await storeIfNew(db, message, reason)) await asSubstitute(message.id);
      } else if (!stored && error) {
        // A copy was processed meanwhile. The redelivery tells a duplicate from a mismatch.
        if (claim?.returned && !(error instanceof TransactionEnded)) return retry(error);
        await asSubstitute(message.id);
      }
    }
  } catch (storingError) {
    return retry(storingError);
  }
  return dead(error, state);
}

/** Returns false if the id has been processed, and undefined if idem_fail() cannot take the message. */
async function storeWhole<Tx>(
  db: InboxDatabase<Tx>, message: Message, reason: string, fingerprint: Fingerprint, mayRetry: boolean,
): Promise<boolean | undefined> {
  try {
    return await db.call<boolean>(
      db.sqlFor(fingerprint).fail, keyOf(message), reason, bytesOf(message.body),
      encodeIncoming(message), contentOf(message, fingerprint), mayRetry);
  } catch (error) {
    if (classify(error) !== 'invalid') throw error;
    return undefined;
  }
}
