import { Database, isDuration } from '../database/database.js';
import { Driver } from '../database/driver.js';
import { type Installation, findInbox } from '../database/installation.js';
import { Limits } from '../database/limits.js';
import { Transactions } from '../database/transactions.js';
import { UsageError, requireFunction } from '../messages/errors.js';
import { encodeIncoming } from '../messages/headers.js';
import { bytesOf, isPosition } from '../messages/values.js';
import { Outbox } from '../outbox/outbox.js';
import type { Adapter, Handler, Logger, Message, Outgoing, Result } from '../types.js';
import { Claims } from './claims.js';
import { CountingLogger } from './counting_logger.js';
import { LogEvent, RunnerLog } from './events.js';
import { type Fate, LetterStore } from './letter_store.js';
import { Observer } from './observer.js';
import { throughOutages } from './outages.js';
import { RetryLoop } from './retry_loop.js';
import { Shutdown } from './shutdown.js';
import { Slots } from './slots.js';
import { Tries } from './tries.js';
import type { Delivery, Incoming, RunnerOptions, Task } from './types.js';

export const DEFAULT_SLOTS = 10;

/** One connection stays free, to receive and sweep while all handlers run. */
function countSlots({ maxConnections = Infinity }: Adapter<unknown>, wanted?: number): number {
  const available = maxConnections === 'embedded' ? 1 : maxConnections - 1;
  const slots = wanted ?? Math.max(1, Math.min(DEFAULT_SLOTS, available));
  if (!Number.isInteger(slots) || slots < 1) {
    throw new UsageError('slots must be a positive integer');
  }
  if (slots <= available) return slots;
  throw new UsageError(maxConnections === 'embedded' ? 'an embedded database has only one slot'
    : `the pool needs at least ${String(slots + 1)} connections, one more than there are slots`);
}

function taskOf(message: Message): Task {
  if (isPosition(message)) throw new UsageError('a stream position needs Inbox.process()');
  const bytes = bytesOf(message.body) ?? Buffer.alloc(0);
  return { message, bytes, headers: encodeIncoming(message) };
}

/** The parts that need to know where the inbox is. */
interface Started<Tx> {
  letters: LetterStore<Tx>;
  outbox: Outbox<Tx>;
  tries: Tries<Tx>;
  retryLoop: RetryLoop<Tx>;
  observer: Observer;
}

function resultOf(fate: Fate): Result {
  return { verdict: 'ack', outcome: fate === 'processed' ? 'duplicate' : 'received' };
}

/**
 * Runs a handler for each message, and retries it from the database if it fails. Tx is the
 * transaction that the handler gets, and B the type of the bodies.
 */
export class Runner<Tx, B extends Buffer | string | null = Buffer | string | null> {
  /** The logger option, with repeated causes counted instead of logged. */
  readonly logger: Logger;
  /** How long a publish may wait for its confirmation. */
  readonly publishTimeoutMs: number;
  private readonly options: RunnerOptions;
  private readonly graceMs: number;
  private readonly counter: CountingLogger;
  private readonly runnerLog: RunnerLog;
  private readonly scheduler: Slots;
  private readonly limitedTransactions: Transactions<Tx>;
  private readonly shutdown = new Shutdown();
  private starting: Promise<Started<Tx>> | undefined;
  private stopping: Promise<void> | undefined;

  constructor(
    adapter: Adapter<Tx>, readonly consumer: string,
    private readonly handler: Handler<Tx, Delivery<B>>, options: RunnerOptions = {},
  ) {
    const { timeLimitMs = 60_000, graceMs = 20_000 } = options;
    requireFunction('the handler', handler);
    if (!(timeLimitMs > 0 && isDuration(timeLimitMs) && isDuration(graceMs))) {
      throw new UsageError('timeLimitMs must be positive, graceMs not negative, and both finite');
    }
    const checked = new Database(adapter, consumer, options);
    this.logger = this.counter = new CountingLogger(checked.logger);
    this.publishTimeoutMs = checked.publishTimeoutMs;
    this.options = { ...options, logger: this.logger };
    this.graceMs = graceMs;
    this.runnerLog = new RunnerLog(consumer, this.logger);
    this.scheduler = new Slots(countSlots(adapter, options.slots));
    const driver = new Driver(adapter);
    this.limitedTransactions = new Transactions(
      driver, new Limits(timeLimitMs, driver), this.scheduler.size + 1,
      (error) => { this.runnerLog.write(LogEvent.ConnectionDiscarded, { error }); });
  }

  /** How many handlers run at once. */
  get slots(): number {
    return this.scheduler.size;
  }

  /** For a source that can publish. It has no effect if there is a publisher already. */
  setDefaultPublisher(publish: (message: Outgoing) => unknown): void {
    requireFunction('publish', publish);
    this.options.publish ??= publish;
  }

  /** For a source that has lost its broker. A repeated cause is logged once, and then counted. */
  reportSourceError(error: unknown): void {
    this.runnerLog.write(LogEvent.WaitingForBroker, { error });
  }

  /**
   * Waits until a claim would work, and starts the retry loop and the sweeper. Throws UsageError
   * if the inbox is missing or too old.
   */
  async start(): Promise<void> {
    await this.started();
  }

  /** Waits until a claim would work again. Call it before resubscribing. */
  ready(): Promise<void> {
    return this.accept(({ letters }) => this.throughOutages(() => letters.check()));
  }

  /**
   * Returns once the message is processed or stored; then acknowledge it. After UnstorableMessage
   * reject it, and after RunnerStopped leave it unacknowledged.
   */
  handle(message: Incoming): Promise<void> {
    return this.accept((started) => {
      const task = taskOf(message);
      return this.inSlot(() => started.observer.around(task,
        () => message.redelivered ? this.storeRedelivery(started, task) : started.tries.run(task)));
    });
  }

  /**
   * Stores the message for the retry loop and returns at once, as a webhook's endpoint should.
   * Throws the database's error if it is away, so that the sender can be told to try again.
   */
  receive(message: Message): Promise<void> {
    return this.accept(({ letters, tries, retryLoop, observer }) => {
      const task = taskOf(message);
      return observer.around(task, async () => {
        const fate = await letters.receiveWithoutSlot(task);
        if (fate === 'refused') return this.inSlot(() => tries.run(task));
        if (fate === 'scheduled') retryLoop.wake();
        return resultOf(fate);
      });
    });
  }

  /** Lets running handlers finish within the grace period, and then ends their transactions. */
  stop(): Promise<void> {
    this.scheduler.turnAwayDeliveries();
    return this.stopping ??= this.shutdown.run(this.graceMs).then(() => {
      this.limitedTransactions.close();
      this.counter.flush();
    });
  }

  private async accept(job: (started: Started<Tx>) => Promise<unknown>): Promise<void> {
    const starting = this.started();
    await this.shutdown.track(() => starting.then(job));
  }

  private inSlot(job: () => Promise<Result>): Promise<Result> {
    this.shutdown.throwIfBegun();
    return this.scheduler.forDelivery(job);
  }

  private throughOutages<T>(job: () => Promise<T>, isFinal?: (error: unknown) => boolean): Promise<T> {
    return throughOutages({ log: this.runnerLog, shutdown: this.shutdown }, job, isFinal);
  }

  /** It may have killed the process, and only the retry loop counts tries before making them. */
  private async storeRedelivery(started: Started<Tx>, task: Task): Promise<Result> {
    const { letters, tries, outbox, retryLoop } = started;
    const fate = await this.throughOutages(() => letters.receive(task));
    if (fate === 'refused') return tries.run(task);
    if (fate === 'processed') return outbox.publish(task.message, resultOf(fate));
    retryLoop.wake();
    return resultOf(fate);
  }

  private started(): Promise<Started<Tx>> {
    this.shutdown.throwIfBegun();
    return this.starting ??= this.shutdown.track(() => this.connect());
  }

  private async connect(): Promise<Started<Tx>> {
    const { shutdown } = this;
    const anywhere = new Database(this.limitedTransactions, this.consumer, this.options);
    const installation = await this.throughOutages(
      () => findInbox(anywhere), (error) => error instanceof UsageError);
    const started = this.assembleParts(installation);
    await this.throughOutages(() => started.letters.check());
    shutdown.throwIfBegun();

    const loops = [() => started.retryLoop.run(), () => started.outbox.keepSweeping(shutdown.signal)];
    // They are rejected only if they outlast the shutdown.
    for (const loop of loops) shutdown.track(loop).catch(() => undefined);
    return started;
  }

  private assembleParts(installation: Installation): Started<Tx> {
    const { limitedTransactions: transactions, runnerLog: log, scheduler: slots, shutdown } = this;
    this.options.schema = installation.schema;
    const db = new Database(transactions, this.consumer, this.options);
    const observer = new Observer(this.options, log);
    const letters = new LetterStore(db, transactions, installation);
    const outbox = new Outbox(db, log);
    const tries = new Tries({
      transactions, db, shutdown, log, claims: new Claims(db, transactions.limits),
      handler: this.handler as Handler<Tx, Delivery>, isPortable: installation.portable,
    }, letters, outbox);
    const retryLoop = new RetryLoop({ letters, tries, slots, observer, shutdown, log });
    return { letters, outbox, tries, retryLoop, observer };
  }
}
