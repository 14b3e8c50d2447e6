// Takes one message until it is processed or stored, however long the database is away.

import { reasonOf } from '../messages/error_text.js';
import { UnstorableMessage, asError, classify, sqlstate } from '../messages/errors.js';
import { nameOf, withFingerprint, withValue } from '../messages/values.js';
import type { Outbox } from '../outbox/outbox.js';
import type { Result } from '../types.js';
import { Attempt, type AttemptParts, type Tried } from './attempt.js';
import { LogEvent } from './events.js';
import { type Fate, type LetterStore, isRefusal } from './letter_store.js';
import { throughOutages } from './outages.js';
import type { Task } from './types.js';

/** idem_claim_retry() raises it for the letter of a two-phase record. */
const NOT_REPLAYABLE = '0A000';

export class Tries<Tx> {
  constructor(
    private readonly parts: AttemptParts<Tx>, private readonly letters: LetterStore<Tx>,
    private readonly outbox: Outbox<Tx>,
  ) {}

  /** Gives the handler one try, and stores the message if that fails. */
  async run(task: Task): Promise<Result> {
    const { outcome, value, hasSent, error } = await throughOutages(this.parts, () => this.try(task));
    if (error) return this.fail(task, error);
    if (outcome === 'mismatch') return this.fail(task);
    if (outcome === 'duplicate') return this.outbox.publish(task.message, { verdict: 'ack', outcome });
    if (outcome !== 'claimed') return this.fail(task, new Error(`the claim returned ${outcome}`));
    const result = withValue({ verdict: 'ack', outcome }, value);
    return hasSent ? this.outbox.publish(task.message, result) : result;
  }

  /** Throws if it is worth waiting for the database, or for another transaction. */
  private async try(task: Task): Promise<Tried> {
    let tried: Tried;
    try {
      tried = await withFingerprint(this.parts.db.fingerprint,
        (fingerprint) => new Attempt(this.parts, task, fingerprint).run());
    } catch (error) {
      if (classify(error) !== 'invalid' && sqlstate(error) !== NOT_REPLAYABLE) throw error;
      return { outcome: '', error: asError(error) };
    }
    if (tried.outcome === 'busy') throw new Error('another transaction holds the message');
    return tried;
  }

  /** Without an error, the message is a mismatch. */
  private async fail(task: Task, error?: Error): Promise<Result> {
    const { log } = this.parts;
    const id = nameOf(task.message);
    const fate = await throughOutages(this.parts, () => this.store(task, error),
      (thrown) => thrown instanceof UnstorableMessage);
    if (!error) {
      log.write(LogEvent.Mismatch, { id });
      return { verdict: 'dead', outcome: 'mismatch' };
    }
    if (fate === 'processed') {
      log.write(LogEvent.ProcessedDespiteError, { id, error });
      return this.outbox.publish(task.message, { verdict: 'ack', outcome: 'duplicate' });
    }
    log.write(fate === 'parked' ? LogEvent.Parked : LogEvent.Stored, { id, error });
    return { verdict: 'dead', error };
  }

  private async store(task: Task, error?: Error): Promise<Fate> {
    try {
      return await this.letters.fail(task, error);
    } catch (refusal) {
      if (!isRefusal(refusal)) throw refusal;
      // The same codes can apply to the whole server, as when it runs out of transaction ids.
      await this.letters.check();
      this.parts.log.write(LogEvent.Unstorable, { id: nameOf(task.message), error: refusal });
      throw new UnstorableMessage(reasonOf(refusal), { cause: error ?? refusal });
    }
  }
}
