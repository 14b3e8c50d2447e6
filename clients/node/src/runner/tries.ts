// Takes one message until it is processed or stored, however long the database is away.

import { newSubstituteId } from '../database/parking.js';
import { reasonOf } from '../messages/error_text.js';
import { InvalidMessage, UnstorableMessage, asError, classify, sqlstate } from '../messages/errors.js';
import { LogEvent } from '../messages/events.js';
import { inSpan } from '../messages/tracing.js';
import { dead, nameOf, withFingerprint, withValue } from '../messages/values.js';
import { Lanes } from '../order/lanes.js';
import type { HandlerOutbox } from '../outbox/handler_outbox.js';
import { stillStored } from '../outbox/handler_sender.js';
import { outgoingOf } from '../outbox/outgoing.js';
import type { Result } from '../types.js';
import { HandlerTransaction, type TryParts, type Tried } from './handler_transaction.js';
import { type Fate, type LetterStore, isRefusal, resultOf } from './letter_store.js';
import type { Task, TryResult } from './types.js';

/** idem_claim_retry() raises it for the letter of a two-phase record. */
const NOT_REPLAYABLE = '0A000';
const BUSY_LETTER_DELAY_MS = 1000;
/** Stands for the claim's outcome if a letter's try would outlast runDue(). */
const TOO_LATE = 'too late';
/** The take has counted the try, so one that is only this late still runs, in runDue()'s last seconds. */
const TAKE_MS = 1000;

const FAILURE_EVENTS: Record<Fate, LogEvent> = {
  scheduled: LogEvent.Stored,
  parked: LogEvent.Parked,
  'parked without id': LogEvent.ParkedWithoutId,
  processed: LogEvent.ProcessedDespiteError,
};

export class Tries<Tx> {
  /** A letter's commit releases its key in the database, while its messages have yet to leave. */
  private readonly publishing = new Lanes();

  constructor(
    private readonly parts: TryParts<Tx>, private readonly letters: LetterStore<Tx>,
    private readonly outbox: HandlerOutbox<Tx>,
  ) {}

  /** Gives the handler one try, and stores the message if that fails. */
  async run(task: Task): Promise<Result> {
    // Behind a slow publish, the letters of one key would otherwise fill all slots.
    if (task.key !== null) await this.publishing.whenEmpty(task.key);
    const { outcome, value, hasSentUnkeyed, sent, error } = await this.traced(
      task, () => this.throughOutages(task, () => this.try(task)));
    if (error) return this.fail(task, error);
    if (outcome === 'mismatch') return this.fail(task);
    if (outcome === 'busy') return this.putBack(task, BUSY_LETTER_DELAY_MS);
    if (outcome === TOO_LATE) return this.putBack(task, 0);
    if (outcome === 'out_of_order') return this.storeBehindOthers(task);
    if (outcome === 'duplicate') return this.publish(task, { verdict: 'ack', outcome });
    if (outcome !== 'claimed') return this.fail(task, new Error(`the claim returned ${outcome}`));
    this.outbox.dispatchKeyed(sent?.filter(({ hasOrderingKey }) => hasOrderingKey) ?? []);
    const result = withValue({ verdict: 'ack', outcome }, value);
    return hasSentUnkeyed ? this.publish(task, result) : result;
  }

  /** Neither waits for the database, nor stores or publishes anything after the try. */
  async runForTest(task: Task): Promise<TryResult> {
    const { outcome, sent = [], error } = await this.traced(task, () => this.try(task));
    if (error) throw error;
    if (outcome !== 'claimed') return { outcome, sent: [] };
    return { outcome, sent: (await stillStored(this.parts.db, nameOf(task.message), sent)).map(outgoingOf) };
  }

  private traced({ message, headers }: Task, job: () => Promise<Tried>): Promise<Tried> {
    return inSpan(this.parts.db.consumer, nameOf(message), headers, job);
  }

  private throughOutages<T>({ giveUpAt }: Task, job: () => Promise<T>): Promise<T> {
    return this.parts.service.throughOutages(job, { giveUpAt });
  }

  private publish({ message, key, letter }: Task, result: Result): Promise<Result> {
    const job = () => this.outbox.publish(message, result, { isLetter: letter !== undefined });
    return key === null ? job() : this.publishing.run(key, job);
  }

  /** A busy letter may have been put behind another since it was taken, and must not keep its slot. */
  private async putBack(task: Task, delayMs: number): Promise<Result> {
    await this.throughOutages(task, () => this.letters.postpone(nameOf(task.message), delayMs));
    return { verdict: 'retry', outcome: 'busy' };
  }

  private async storeBehindOthers(task: Task): Promise<Result> {
    const fate = await this.throughOutages(task, () => this.letters.receive(task));
    if (fate !== 'refused') return resultOf(fate);
    return this.fail(
      task, new InvalidMessage('the message is too large to wait behind an earlier one of its key'));
  }

  /** Throws if it is worth waiting for the database, or for another transaction. */
  private async try(task: Task): Promise<Tried> {
    if (task.defect) return { outcome: '', error: task.defect };
    const { service } = this.parts;
    // Its take, an outage or the messages of its key's last letter may have used up the time.
    if (task.letter && !service.deadlines.allow(service.longestTryMs - TAKE_MS)) return { outcome: TOO_LATE };
    let tried: Tried;
    try {
      tried = await withFingerprint(this.parts.db.fingerprint,
        (fingerprint) => new HandlerTransaction(this.parts, task, fingerprint).run());
    } catch (error) {
      if (classify(error) !== 'invalid' && sqlstate(error) !== NOT_REPLAYABLE) throw error;
      return { outcome: '', error: asError(error) };
    }
    if (tried.outcome === 'busy' && !task.letter) throw new Error('another transaction holds the message');
    return tried;
  }

  /** Without an error, the message is a mismatch. */
  private async fail(task: Task, error?: Error): Promise<Result> {
    const { log } = this.parts.service;
    const substituteId = newSubstituteId();
    const fate = await this.parts.service.throughOutages(() => this.store(task, substituteId, error),
      { isFinal: (thrown) => thrown instanceof UnstorableMessage, giveUpAt: task.giveUpAt });
    const id = fate === 'parked without id' ? substituteId : nameOf(task.message);
    if (!error) {
      log.write(LogEvent.Mismatch, { id });
      return dead(undefined, 'parked');
    }
    // If findId has failed, the message may well have an id.
    log.write(task.defect && fate === 'parked without id' ? LogEvent.Parked : FAILURE_EVENTS[fate], { id, error });
    if (fate === 'processed') return this.publish(task, resultOf(fate));
    return dead(error, fate === 'scheduled' ? 'retrying' : 'parked');
  }

  private async store(task: Task, substituteId: string, error?: Error): Promise<Fate> {
    try {
      return await this.letters.fail(task, substituteId, error);
    } catch (refusal) {
      if (!isRefusal(refusal)) throw refusal;
      // The same codes can apply to the whole server, as when it runs out of transaction ids.
      await this.letters.check();
      this.parts.service.log.write(LogEvent.Unstorable, { id: nameOf(task.message), error: refusal });
      throw new UnstorableMessage(reasonOf(refusal), { cause: error ?? refusal });
    }
  }
}
