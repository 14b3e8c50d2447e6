import { act } from './act.js';
import { Database } from './database.js';
import { bytesOf, keyOf, sharesClaim } from './messages.js';
import { type Run, processRun } from './process.js';
import { sweep } from './publish.js';
import type {
  ActOptions, Adapter, Body, Handler, Message, Options, Position, Result,
} from './types.js';

/** Processes each message once for one consumer. Tx is the transaction that handlers get. */
export class Inbox<Tx> {
  private readonly db: Database<Tx>;

  constructor(adapter: Adapter<Tx>, consumer: string, options: Options = {}) {
    this.db = new Database(adapter, consumer, options);
  }

  /** Calls the handler if the message is new, and commits its work with the claim. */
  async process<M extends Message | Position>(message: M, handler: Handler<Tx, M>): Promise<Result> {
    return (await processRun(this.db, [message], handler) as [Result])[0];
  }

  /** Shares one commit. After a failure, each half of the batch is processed separately. */
  async processBatch<M extends Message | Position>(
    messages: Iterable<M>, handler: Handler<Tx, M>,
  ): Promise<Result[]> {
    const runs: Run<M>[] = [];
    for (const message of messages) {
      const run = runs.at(-1);
      if (run && sharesClaim(run.at(-1) ?? run[0], message)) run.push(message);
      else runs.push([message]);
    }
    const results: Result[][] = [];
    for (const run of runs) results.push(await processRun(this.db, run, handler));
    return results.flat();
  }

  /** Returns the last processed position, or null for a new stream. */
  async position(stream: string): Promise<bigint | null> {
    const position = await this.db.call<string>(this.db.sql.position, stream);
    return position === undefined ? null : BigInt(position);
  }

  /**
   * Performs a side effect outside the database, under a lease that a timer renews. The effect may
   * throw RetryLater or InvalidMessage only if it certainly did not happen.
   */
  act<M extends Message>(
    message: M, effect: (message: M) => unknown, options: ActOptions<Tx, M> = {},
  ): Promise<Result> {
    return act(this.db, message, effect, options);
  }

  /** In the handler of cause: stores a message to publish after the commit. Returns its id. */
  async send(
    tx: Tx, cause: Message | Position, destination: string, body: Body,
    headers?: Record<string, unknown>,
  ): Promise<string> {
    return String(await this.db.value(tx, this.db.sql.send, keyOf(cause), this.db.consumer,
      destination, bytesOf(body ?? ''), headers ? JSON.stringify(headers) : null));
  }

  /** Publishes and counts what has been unsent for that long. Throws if some fail. */
  sweep(olderThanMs = 60_000): Promise<number> {
    return sweep(this.db, olderThanMs);
  }
}
