// Takes one message until it is processed or stored, however long the database is away.

import { reasonOf } from '../messages/error_text.js';
import { RunnerStopped, UnstorableMessage, asError, classify, sqlstate } from '../messages/errors.js';
import { nameOf, withFingerprint } from '../messages/values.js';
import { resend } from '../outbox/publish.js';
import { explain, log, withValue } from '../inbox/verdicts.js';
import { backoff } from '../timers.js';
import type { Call, Result } from '../types.js';
import { Attempt, type Context, type Tried } from './attempt.js';
import { type Installation, checkInbox } from '../database/installation.js';
import { isRefusal, receive, storeFailure } from './letter_store.js';
import type { Task } from './types.js';

const LONGEST_PAUSE_MS = 2000;
/** idem_claim_retry() raises it for the letter of a two-phase record. */
const NOT_REPLAYABLE = '0A000';

/** Repeats a job until the database lets it succeed, or the runner stops. */
export async function patiently<Tx, T>(
  { db, shutdown }: Pick<Context<Tx>, 'db' | 'shutdown'>, job: () => Promise<T>,
  isFinal: (error: unknown) => boolean = () => false,
): Promise<T> {
  for (let failures = 1; ; failures++) {
    try {
      return await job();
    } catch (error) {
      if (error instanceof RunnerStopped || isFinal(error)) throw error;
      log(db, 'warn', `waiting for the database ${explain(error)}`);
    }
    await shutdown.pause(backoff(failures, LONGEST_PAUSE_MS));
  }
}

export class Policy<Tx> {
  constructor(readonly context: Context<Tx>, private readonly installation: Installation) {}

  /** Throws unless a claim would work. */
  check(): Promise<void> {
    return checkInbox(this.context.db, this.installation);
  }

  /** Gives the handler one try, and stores the message if that fails. */
  async run(task: Task): Promise<Result> {
    const { outcome, value, hasSent, error } = await patiently(this.context, () => this.try(task));
    if (error) return this.fail(task, error);
    if (outcome === 'mismatch') return this.fail(task);
    if (outcome === 'duplicate') return this.publish(task, { verdict: 'ack', outcome });
    if (outcome !== 'claimed') return this.fail(task, new Error(`the claim returned ${outcome}`));
    const result = withValue({ verdict: 'ack', outcome }, value);
    return hasSent ? this.publish(task, result) : result;
  }

  /** Returns undefined if the inbox refuses the message, and throws if the database is away. */
  async receive(task: Task): Promise<Result | undefined> {
    const fate = await receive(this.context.db, task);
    if (fate === 'refused') return undefined;
    return { verdict: 'ack', outcome: fate === 'processed' ? 'duplicate' : 'received' };
  }

  /** Publishes what the message's handler has sent. A failure is left to the sweeper. */
  async publish({ message }: Task, result: Result): Promise<Result> {
    const { db } = this.context;
    if (!db.options.publish) return result;
    const [failure] = (await resend(db, [message], [], db.publishTimeoutMs)).values();
    if (!failure) return result;
    const fate = failure.parked ? 'is parked' : 'is left to the sweeper';
    log(db, failure.parked ? 'error' : 'warn',
      `a message that it sent ${fate} ${explain(failure.error)}`, nameOf(message));
    return Object.assign(result, { error: failure.error });
  }

  /** Runs the job within the observe option, whose own faults must not affect the message. */
  async observed({ message, letter }: Task, job: () => Promise<Result>): Promise<Result> {
    const { db } = this.context;
    if (!db.options.observe) return job();
    const operation = letter ? 'retry' : 'process';
    const call: Call = { consumer: db.consumer, operation, messages: [message], results: [] };
    let running: Promise<Result> | undefined;
    let jobError: unknown;
    const run = () => running ??= job().then(
      (result) => { call.results = [result]; return result; },
      (error: unknown) => { jobError = error; throw error; });
    try {
      await db.options.observe(call, async () => { await run(); });
    } catch (error) {
      if (error !== jobError) log(db, 'error', `observe failed ${explain(error)}`);
    }
    return run();
  }

  /** Throws if it is worth waiting for the database, or for another transaction. */
  private async try(task: Task): Promise<Tried> {
    let tried: Tried;
    try {
      tried = await withFingerprint(this.context.db.fingerprint,
        (fingerprint) => new Attempt(this.context, task, fingerprint).run());
    } catch (error) {
      if (classify(error) !== 'invalid' && sqlstate(error) !== NOT_REPLAYABLE) throw error;
      return { outcome: '', error: asError(error) };
    }
    if (tried.outcome === 'busy') throw new Error('another transaction holds the message');
    return tried;
  }

  /** Without an error, the message is a mismatch. */
  private async fail(task: Task, error?: Error): Promise<Result> {
    const { db } = this.context;
    const id = nameOf(task.message);
    const fate = await patiently(this.context, () => this.store(task, error),
      (thrown) => thrown instanceof UnstorableMessage);
    if (!error) {
      log(db, 'error', 'stored as a mismatch: its id has been used with other content', id);
      return { verdict: 'dead', outcome: 'mismatch' };
    }
    if (fate === 'processed') {
      log(db, 'warn', `processed despite an error ${explain(error)}`, id);
      return this.publish(task, { verdict: 'ack', outcome: 'duplicate' });
    }
    if (fate === 'parked') log(db, 'error', `parked ${explain(error)}`, id);
    else log(db, 'warn', `stored for a retry ${explain(error)}`, id);
    return { verdict: 'dead', error };
  }

  private async store(task: Task, error?: Error): ReturnType<typeof storeFailure> {
    try {
      return await storeFailure(this.context.db, task, error);
    } catch (refusal) {
      if (!isRefusal(refusal)) throw refusal;
      // The same codes can apply to the whole server, as when it runs out of transaction ids.
      await this.check();
      log(this.context.db, 'error', `cannot be stored ${explain(refusal)}`, nameOf(task.message));
      throw new UnstorableMessage(reasonOf(refusal), { cause: error ?? refusal });
    }
  }
}
