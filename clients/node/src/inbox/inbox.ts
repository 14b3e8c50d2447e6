import { setTimeout as sleep } from 'node:timers/promises';
import { reasonOf } from '../messages/error_text.js';
import { UsageError, classify, requireFunction } from '../messages/errors.js';
import { encodeOutgoing } from '../messages/headers.js';
import { keyOf, sharesClaim } from '../messages/values.js';
import { send } from '../outbox/send.js';
import { callingHandlers, trackHandlers } from '../runner/running_handlers.js';
import type {
  ActOptions, Adapter, Body, Call, Handler, Headers, Letter, Message, Nothing, Options, Position,
  Published, Result,
} from '../types.js';
import { retryDue, sweep } from './due_work.js';
import { InboxDatabase } from './inbox_database.js';
import { type Run, processRun } from './process.js';
import { Due } from './run_due.js';
import { act, refuseRepetition } from './side_effects.js';
import { reported } from './verdicts.js';

/** Processes each message once for one consumer. Tx is the transaction that handlers get. */
export class Inbox<Tx> {
  private readonly db: InboxDatabase<Tx>;
  /** The calls that have ended in an error since the last acknowledgement. */
  private failedCalls = 0;
  private readonly due: Due<Tx>;

  constructor(adapter: Adapter<Tx>, consumer: string, options: Options<Published> = {}) {
    this.db = new InboxDatabase(adapter, consumer, options);
    this.due = new Due(this.db);
    trackHandlers();
  }

  /**
   * Calls the handler if the message is new, and commits its work with the claim. The verdict is:
   *
   * - ack for committed work or a duplicate.
   * - dead, and never retried, for a mismatch, an invalid id, InvalidMessage, an error of SQLSTATE
   *   class 22 or 54, a handler that ends its transaction and goes on, or an unconfirmed commit.
   * - retry, without a limit, for any other outcome or error of the claim, or RetryLater.
   * - retry for a transient error, such as a timeout, until retryForMs has passed. Each process
   *   measures that time in its memory, so it must not exit on this verdict. A stored copy becomes
   *   due if no redelivery arrives for as long.
   * - dead, and retried by runDue(), once the handler has otherwise used up its attempts.
   */
  async process<M extends Message | Position, T = unknown>(
    message: M, handler: Handler<Tx, M, T>,
  ): Promise<Result<Awaited<T>>> {
    requireFunction('the handler', handler);
    const [result] = await this.deliver('process', [message], () => processRun(this.db, [message], handler));
    return result as Result<Awaited<T>>;
  }

  /** Shares one commit. After a failure, each half of the batch is processed separately. */
  async processBatch<M extends Message | Position, T = unknown>(
    messages: Iterable<M>, handler: Handler<Tx, M, T>,
  ): Promise<Result<Awaited<T>>[]> {
    requireFunction('the handler', handler);
    const runs: Run<M>[] = [];
    for (const message of messages) {
      const run = runs.at(-1);
      if (run && sharesClaim(run.at(-1) ?? run[0], message)) run.push(message);
      else runs.push([message]);
    }
    return await this.deliver('process', runs.flat(), async () => {
      const results: Result[][] = [];
      for (const run of runs) results.push(await processRun(this.db, run, handler));
      return results.flat();
    }) as Result<Awaited<T>>[];
  }

  /** Returns the last processed position, or null for a new stream. */
  async position(stream: string): Promise<bigint | null> {
    const position = await this.db.call<string>(this.db.sql.position, stream);
    return position === undefined ? null : BigInt(position);
  }

  /**
   * Performs a side effect outside the database, under a lease that a timer renews. The effect may
   * throw RetryLater or InvalidMessage only if it certainly did not happen. If it returns a value
   * that onDone does not take, its outcome is unknown and the verdict is dead.
   *
   * Inside a handler, it throws instead of returning any verdict but ack. It also throws if the same
   * try has already acted under this id and consumer.
   */
  act<M extends Message>(
    message: M, effect: (message: M) => Nothing, options?: ActOptions<Tx, M, undefined>): Promise<Result<undefined>>;
  act<M extends Message, T = unknown>(
    message: M, effect: (message: M) => T, options: ActOptions<Tx, M, Awaited<T>> & { onDone: object },
  ): Promise<Result<Awaited<T>>>;
  async act<M extends Message, T = unknown>(
    message: M, effect: (message: M) => T, options: ActOptions<Tx, M, Awaited<T>> = {},
  ): Promise<Result<Awaited<T>>> {
    const handlers = callingHandlers();
    const [result] = await this.deliver(
      'act', [message], async () => [await act(this.db, message, effect, options, handlers)]) as [Result<Awaited<T>>];
    if (handlers.length === 0) return result;
    if (result.verdict === 'ack') {
      refuseRepetition(handlers, this.db.consumer, keyOf(message), result);
      return result;
    }
    // The handler's own message would be acknowledged, and nothing would deliver this one again.
    const why = result.error ? reasonOf(result.error) : String(result.outcome);
    throw new Error(`act() has neither performed its side effect nor found it done (${why})`, { cause: result.error });
  }

  /**
   * In the handler of cause: stores a message to publish after the commit, and returns its id. A
   * null body is published as null. Headers may contain bytes.
   */
  async send(
    tx: Tx, cause: Message | Position, destination: string, body: Body, headers?: Headers,
  ): Promise<string> {
    return send(this.db, tx, cause, destination, body, encodeOutgoing(headers));
  }

  /** Publishes and counts what is due and has been unsent for that long, except for effects. Throws if some fail. */
  sweep(olderThanMs = 60_000): Promise<number> {
    return sweep(this.db, olderThanMs);
  }

  /** Gives up to `limit` due dead letters one try each, and returns how many were processed. */
  async retryDue<B extends Buffer | string>(handler: Handler<Tx, Letter<B>>, limit = 100): Promise<number> {
    requireFunction('the handler', handler);
    if (!(Number.isInteger(limit) && limit > 0)) throw new UsageError('limit must be a positive integer');
    return retryDue(this.db, handler as Handler<Tx, Letter>, { limit });
  }

  /**
   * For setInterval(): calls retryDue(), and sweep() if there is a publish option, unless an
   * earlier call is still making progress. Logs errors, and throws only UsageError.
   */
  async runDue<B extends Buffer | string>(handler: Handler<Tx, Letter<B>>): Promise<void> {
    requireFunction('the handler', handler);
    await this.due.run(handler as Handler<Tx, Letter>);
  }

  /** Pauses before a retry verdict, because a broker may redeliver at once. */
  private async deliver(
    operation: Call['operation'], messages: (Message | Position)[], job: () => Promise<Result[]>,
  ): Promise<Result[]> {
    const failedBefore = this.failedCalls;
    const results = await reported(this.db, operation, messages, job);
    if (results.some(({ verdict }) => verdict === 'ack')) this.failedCalls = 0;
    const retries = results.filter(({ verdict }) => verdict === 'retry');
    const { pauseMs, longestPauseMs } = this.db;
    if (retries.length === 0 || pauseMs === 0) return results;
    const failed = retries.some(({ error }) => error && classify(error) !== 'later');
    const factor = failed ? 2 ** Math.min(failedBefore, this.failedCalls) : 1;
    if (failed && this.failedCalls <= failedBefore) this.failedCalls++; // concurrent calls count once
    await sleep(Math.min(pauseMs * factor, longestPauseMs));
    return results;
  }
}
