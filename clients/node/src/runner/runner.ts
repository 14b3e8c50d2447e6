import { Database, isDuration } from '../inbox/database.js';
import { UsageError, requireFunction } from '../messages/errors.js';
import { encodeIncoming } from '../messages/headers.js';
import { bytesOf, isPosition } from '../messages/values.js';
import { explain, log } from '../inbox/verdicts.js';
import { sweep } from '../outbox/sweep.js';
import { pause } from '../timers.js';
import type { Adapter, Handler, Logger, Message, Result } from '../types.js';
import { findInbox } from '../database/installation.js';
import { Settings } from './settings.js';
import { CountingLogger } from './log.js';
import { Policy, patiently } from './tries.js';
import { RetryLoop } from './retry_loop.js';
import { Shutdown } from './shutdown.js';
import { Slots } from './slots.js';
import type { Delivery, Incoming, RunnerOptions, Task } from './types.js';

export const DEFAULT_SLOTS = 10;
const SWEEP_EVERY_MS = 5000;

/** One connection stays free, to end a handler's query and to receive and sweep meanwhile. */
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

interface Started<Tx> {
  policy: Policy<Tx>;
  retries: RetryLoop<Tx>;
}

/**
 * Runs a handler for each message, and retries it from the database if it fails. Tx is the
 * transaction that the handler gets, and B the type of the bodies.
 */
export class Runner<Tx, B extends Buffer | string | null = Buffer | string | null> {
  /** The logger option, with repeated causes counted instead of logged. */
  readonly logger: Logger;
  private readonly counter: CountingLogger;
  private readonly scheduler: Slots;
  private readonly settings: Settings;
  private readonly graceMs: number;
  private readonly shutdown = new Shutdown();
  /** Serves until the inbox has been found. */
  private readonly bootstrap: Database<Tx>;
  private starting: Promise<Started<Tx>> | undefined;
  private stopping: Promise<void> | undefined;

  constructor(
    private readonly adapter: Adapter<Tx>, private readonly consumer: string,
    private readonly handler: Handler<Tx, Delivery<B>>,
    private readonly options: RunnerOptions = {},
  ) {
    const { timeLimitMs = 60_000, graceMs = 20_000 } = options;
    requireFunction('the handler', handler);
    if (!(timeLimitMs > 0 && isDuration(timeLimitMs) && isDuration(graceMs))) {
      throw new UsageError('timeLimitMs must be positive, graceMs not negative, and both finite');
    }
    this.counter = new CountingLogger(new Database(adapter, consumer, options).logger);
    this.logger = this.counter;
    this.bootstrap = new Database(adapter, consumer, { ...options, logger: this.logger });
    this.scheduler = new Slots(countSlots(adapter, options.slots));
    this.settings = new Settings(timeLimitMs);
    this.graceMs = graceMs;
  }

  /** How many handlers run at once. */
  get slots(): number {
    return this.scheduler.size;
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
    return this.accept(({ policy }) => patiently(policy.context, () => policy.check()));
  }

  /**
   * Returns once the message is processed or stored; then acknowledge it. After UnstorableMessage
   * reject it, and after RunnerStopped leave it unacknowledged.
   */
  handle(message: Incoming): Promise<void> {
    return this.accept(async (started) => {
      const { policy } = started;
      const task = taskOf(message);
      await this.inSlot(() => policy.observed(task, async () => {
        // It may have killed the process. Only the retry loop counts tries before making them.
        const received = message.redelivered &&
          await patiently(policy.context, () => this.store(started, task));
        if (!received) return policy.run(task);
        return received.outcome === 'duplicate' ? policy.publish(task, received) : received;
      }));
    });
  }

  /**
   * Stores the message for the retry loop and returns at once, as a webhook's endpoint should.
   * Throws the database's error if it is away, so that the sender can be told to try again.
   */
  receive(message: Message): Promise<void> {
    return this.accept(async (started) => {
      const { policy } = started;
      const task = taskOf(message);
      await policy.observed(task,
        async () => await this.store(started, task) ?? this.inSlot(() => policy.run(task)));
    });
  }

  /** Lets running handlers finish within the grace period, and then ends their transactions. */
  stop(): Promise<void> {
    this.scheduler.turnAwayDeliveries();
    return this.stopping ??= this.shutdown.run(this.graceMs).then(() => {
      this.counter.flush();
    });
  }

  private async accept(job: (started: Started<Tx>) => Promise<void>): Promise<void> {
    this.shutdown.throwIfBegun();
    await this.shutdown.track(async () => job(await this.started()));
  }

  private inSlot(job: () => Promise<Result>): Promise<Result> {
    this.shutdown.throwIfBegun();
    return this.scheduler.forDelivery(job);
  }

  private async store({ policy, retries }: Started<Tx>, task: Task): Promise<Result | undefined> {
    const result = await policy.receive(task);
    if (result?.outcome === 'received') retries.wake();
    return result;
  }

  private started(): Promise<Started<Tx>> {
    this.shutdown.throwIfBegun();
    return this.starting ??= this.shutdown.track(() => this.connect());
  }

  private async connect(): Promise<Started<Tx>> {
    const { adapter, bootstrap, settings, shutdown } = this;
    const installation = await patiently({ db: bootstrap, shutdown }, () => findInbox(bootstrap),
      (error) => error instanceof UsageError);
    const db = new Database(settings.watch(adapter), this.consumer,
      { ...this.options, schema: installation.schema, logger: this.logger });
    const handler = this.handler as Handler<Tx, Delivery>;
    const policy = new Policy({ adapter, db, handler, settings, shutdown }, installation);
    await patiently(policy.context, () => policy.check());
    shutdown.throwIfBegun();

    const retries = new RetryLoop(policy, this.scheduler);
    const loops = [() => retries.run(), () => this.keepSweeping(db)];
    // They are rejected only if they outlast the shutdown.
    for (const loop of loops) shutdown.track(loop).catch(() => undefined);
    return { policy, retries };
  }

  private async keepSweeping(db: Database<Tx>): Promise<void> {
    const { signal } = this.shutdown;
    while (db.options.publish && !signal.aborted) {
      await sweep(db, undefined, signal).catch((error: unknown) => {
        log(db, 'warn', `a sweep failed ${explain(error)}`);
      });
      await pause(SWEEP_EVERY_MS, signal);
    }
  }
}
