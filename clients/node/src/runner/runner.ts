import { Database } from '../database/database.js';
import { type Installation, requireKeys } from '../database/installation.js';
import { readStandbyAccess } from '../database/standby.js';
import type { OutboxMetrics } from '../destinations/types.js';
import { Maintenance } from '../hosting/maintenance.js';
import { isHosted, markAsNotPolling } from '../hosting/polling.js';
import { checkForRivals } from '../hosting/rivals.js';
import { runDue } from '../hosting/run_due.js';
import { Service } from '../hosting/service.js';
import { Startup, type Step } from '../hosting/startup.js';
import type { StartOptions, Status } from '../hosting/types.js';
import { DatabaseUnavailable, RunnerStopped, UsageError, requireFunction } from '../messages/errors.js';
import { LogEvent } from '../messages/events.js';
import { warnOfMissingStart } from '../messages/log_text.js';
import { CatchUp } from '../order/catch_up.js';
import { Lanes } from '../order/lanes.js';
import { Pacing } from '../order/pacing.js';
import { HandlerOutbox } from '../outbox/handler_outbox.js';
import type { Adapter, Handler, Logger, Message, Published } from '../types.js';
import { Claims } from './claims.js';
import { Deliveries } from './deliveries.js';
import { Finders, parkingLane } from './finders.js';
import { LetterStore } from './letter_store.js';
import { Observer } from './observer.js';
import { RetryLoop } from './retry_loop.js';
import { Slots } from './slots.js';
import { Tries } from './tries.js';
import type { Consumed, Envelope, Incoming, RunnerOptions, TryResult } from './types.js';

export const DEFAULT_SLOTS = 10;

/** One connection stays free, to receive and dispatch while all handlers run. */
function countSlots(adapter: Adapter<unknown> | undefined, wanted?: number): number {
  const maxConnections = adapter?.maxConnections ?? Infinity;
  const available = maxConnections === 'embedded' ? 1 : maxConnections - 1;
  const slots = wanted ?? Math.max(1, Math.min(DEFAULT_SLOTS, available));
  if (!Number.isInteger(slots) || slots < 1) {
    throw new UsageError('slots must be a positive integer');
  }
  if (slots <= available) return slots;
  throw new UsageError(maxConnections === 'embedded' ? 'an embedded database has only one slot'
    : `the pool needs at least ${String(slots + 1)} connections, one more than there are slots`);
}

/** Warns if there is a synchronous standby that the role cannot wait for. */
async function mayAwaitStandby<Tx>(service: Service<Tx>, step: Step): Promise<boolean> {
  const db = new Database(service.transactions, service.consumer, service.options);
  const { hasStandby, mayAwait } = await step(() => readStandbyAccess(db));
  if (hasStandby && !mayAwait) service.log.write(LogEvent.StandbyNotAwaited);
  return mayAwait;
}

/** The parts that need to know where the inbox is. */
interface Started<Tx> {
  letters: LetterStore<Tx>;
  outbox: HandlerOutbox<Tx>;
  tries: Tries<Tx>;
  retryLoop: RetryLoop<Tx>;
  deliveries: Deliveries<Tx>;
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
  // The private names are unusual ones, so that they do not collide with those of a subclass.
  private readonly runnerService: Service<Tx>;
  private readonly runnerStartup: Startup<Tx, Started<Tx>>;
  private readonly scheduler: Slots;
  private readonly runnerMaintenance: Maintenance<Tx>;
  private readonly messageFinders: Finders;
  private readonly keyLanes = new Lanes();
  private readonly laneCatchUp: CatchUp;
  private readonly linePacing: Pacing;
  private areKeysRequired: boolean;
  private startsInBackground = false;

  constructor(
    adapter: Adapter<Tx>, readonly consumer: string,
    private readonly handler: Handler<Tx, Consumed<B>>,
    options: RunnerOptions<B, Published> = {},
  ) {
    requireFunction('the handler', handler);
    const slots = countSlots(adapter, options.slots);
    const service = new Service(adapter, consumer, options, { slots, connections: slots + 1 });
    this.runnerService = service;
    this.runnerStartup = new Startup(service, (step) => this.connect(step));
    if (!service.deadlines.isPolling) markAsNotPolling(this);
    this.logger = service.log.logger;
    this.publishTimeoutMs = service.publishTimeoutMs;
    this.scheduler = new Slots(slots);
    this.runnerMaintenance = new Maintenance(service, (step) => this.scheduler.forDelivery(step));
    service.onStandstill = () => { this.scheduler.turnAwayDeliveries((giveUpAt) => service.refusalAfter(giveUpAt)); };
    this.messageFinders = new Finders(options, service.log);
    // No delivery may wait for a retry loop that is not running.
    const loopHasEnded = service.deadlines.isPolling ? service.shutdown.signal : AbortSignal.abort();
    this.laneCatchUp = new CatchUp(slots === 1, loopHasEnded);
    this.linePacing = new Pacing(loopHasEnded);
    this.areKeysRequired = options.findKey != null;
  }

  /** How many handlers run at once. */
  get slots(): number {
    return this.scheduler.size;
  }

  /** Answers a probe, without any I/O. */
  status(): Status {
    return this.runnerService.health.status();
  }

  /** Tells how outgoing messages have fared, without any I/O. */
  outboxMetrics(): OutboxMetrics {
    return this.runnerService.outboxMetrics();
  }

  /** For a source that can publish. It has no effect if there is a publisher already. */
  setDefaultPublisher(publish: (message: Published) => unknown): void {
    this.runnerService.setDefaultPublisher(publish);
  }

  /** For a source that has not subscribed yet. Sources that share a runner pass their names. */
  reportSourceWaiting(source = ''): void {
    this.runnerService.health.sourceWaits(source);
  }

  /** For a source that has lost its broker. A repeated cause is logged once, and then counted. */
  reportSourceError(error: unknown, source = ''): void {
    this.runnerService.health.sourceFailed(source, error);
  }

  /** For a source that has subscribed, at first or again. */
  reportSourceReady(source = ''): void {
    this.runnerService.health.sourceIsReady(source);
  }

  /** For a source whose messages have keys. Makes start() and ready() refuse an inbox before 1.5. */
  requireKeys(): void {
    this.areKeysRequired = true;
  }

  /**
   * Waits until a claim would work, and starts the retry loop and the dispatcher. Throws UsageError
   * if the inbox is missing or too old.
   */
  // eslint-disable-next-line @typescript-eslint/unified-signatures -- so that then() accepts it
  start(options: StartOptions | undefined): Promise<void>;
  start(): Promise<void>;
  async start(options: StartOptions | null = null): Promise<void> {
    this.runnerService.health.needsStart = true;
    this.runnerService.deadlines.noteStart();
    if (options?.wait === false) {
      this.runnerStartup.beginInBackground();
      this.startsInBackground = this.runnerService.deadlines.isPolling;
    } else {
      const { letters } = await this.runnerStartup.parts();
      if (this.areKeysRequired) requireKeys(letters.installation);
    }
  }

  /** Waits until a claim would work again. Call it before resubscribing. */
  ready(): Promise<void> {
    return this.accept(null, (started) =>
      this.waitUntilClaimable(started, (job) => this.runnerService.throughOutages(job)));
  }

  /**
   * Returns once the message is processed or stored; then acknowledge it. After UnstorableMessage
   * reject it, and after RunnerStopped leave it unacknowledged. Messages with the same key take
   * effect in the order of the calls. With polling: false, it throws if the database is still
   * unavailable after the time limit.
   */
  // eslint-disable-next-line @typescript-eslint/unified-signatures -- so that map() accepts it
  handle(message: Incoming, envelope: Envelope | undefined): Promise<void>;
  handle(message: Incoming): Promise<void>;
  async handle(message: Incoming, envelope: Envelope = {}): Promise<void> {
    const task = this.messageFinders.taskOf(message, envelope);
    task.giveUpAt = this.runnerService.timeToGiveUp();
    await this.accept(this.laneCatchUp.laneOf(task.key) ?? parkingLane(task), ({ deliveries }, leaveLane) =>
      message.redelivered ? deliveries.handleRedelivered(task) : deliveries.handleFresh(task, leaveLane));
  }

  /**
   * Stores the message for the retry loop and returns at once, as a webhook's endpoint should.
   * Throws the database's error if it is away, so that the sender can be told to try again.
   */
  // eslint-disable-next-line @typescript-eslint/unified-signatures -- likewise
  receive(message: Message, envelope: Envelope | undefined): Promise<void>;
  receive(message: Message): Promise<void>;
  async receive(message: Message, envelope: Envelope = {}): Promise<void> {
    const { health, shutdown } = this.runnerService;
    shutdown.throwIfBegun();
    if (this.startsInBackground && !health.hasStarted) {
      throw new Error(`the runner has not started: ${health.status().detail ?? 'it is still connecting'}`);
    }
    // The start that consume() or relay() has begun would wait through an outage.
    const failsAtOutage = isHosted(this) && !health.hasStarted;
    if (failsAtOutage && health.outage !== undefined) throw new DatabaseUnavailable(health.outage);
    const task = this.messageFinders.taskOf(message, envelope);
    task.giveUpAt = this.runnerService.timeToGiveUp();
    const store = () => this.accept(task.key ?? parkingLane(task), ({ deliveries }) => deliveries.receive(task),
      failsAtOutage ? this.runnerStartup.partsUnlessAway() : undefined);
    await (task.key === null ? store() : this.linePacing.hurrying(task.key, store));
  }

  /**
   * With polling: false, does the retries, received messages, sends and effects that are due, and
   * returns within that time. The result is false if the time has run out first.
   */
  runDue(withinMs: number): Promise<boolean> {
    const service = this.runnerService;
    const limits = { timeLimitMs: service.timeLimitMs, publishTimeoutMs: service.longestSendMs };
    return runDue(service, withinMs, limits, async (giveUpAt) => {
      const { retryLoop, outbox: { dispatcher } } = await this.runnerStartup.parts(giveUpAt);
      const hasDue = () => dispatcher.dueCheck.hasDue({ withLetters: true });
      return { loops: [retryLoop, dispatcher], hasDue, maintenance: this.runnerMaintenance };
    });
  }

  /**
   * For tests: claims the message, runs the handler and commits. It throws the handler's own error,
   * needs no start(), and neither stores a letter nor publishes anything.
   */
  async tryOnce(message: Message, envelope?: Envelope): Promise<TryResult> {
    const task = this.messageFinders.taskOf(message, envelope);
    const installation = await this.runnerService.findInbox();
    if (task.key !== null) requireKeys(installation);
    return this.assembleParts(installation, { awaitsStandby: false }).tries.runForTest(task);
  }

  /** Lets running handlers finish within the grace period, and then ends their transactions. */
  stop(): Promise<void> {
    this.scheduler.turnAwayDeliveries(() => new RunnerStopped());
    return this.runnerService.stop();
  }

  /** Joins the lane before it waits for anything. */
  private async accept(
    lane: string | null, job: (started: Started<Tx>, leaveLane?: () => void) => Promise<unknown>,
    starting = this.runnerStartup.parts(),
  ): Promise<void> {
    const run = (leaveLane?: () => void) => starting.then((started) => job(started, leaveLane));
    await this.runnerService.shutdown.track(() => lane === null ? run() : this.keyLanes.run(lane, run));
  }

  private async connect(step: Step): Promise<Started<Tx>> {
    const service = this.runnerService;
    const installation = await step(() => service.requireInbox(), { mayRefuse: true });
    const awaitsStandby = installation.portable && await mayAwaitStandby(service, step);
    const started = this.assembleParts(installation, { awaitsStandby });
    await this.waitUntilClaimable(started, step);
    if (service.deadlines.lacksStart) warnOfMissingStart(this.consumer);
    service.runLoop(() => started.retryLoop.run());
    service.runLoop(() => started.outbox.dispatcher.run());
    this.runnerMaintenance.startIfPolling();
    checkForRivals(service, installation, this.handler);
    return started;
  }

  private async waitUntilClaimable({ letters }: Started<Tx>, step: Step): Promise<void> {
    if (this.areKeysRequired) requireKeys(letters.installation);
    await step(() => letters.check());
  }

  private assembleParts(
    installation: Installation, { awaitsStandby }: { awaitsStandby: boolean },
  ): Started<Tx> {
    const service = this.runnerService;
    const { transactions, options, log } = service;
    const db = new Database(transactions, this.consumer, options);
    const letters = new LetterStore(db, transactions, installation, awaitsStandby);
    const outbox = new HandlerOutbox(service, installation);
    const tries = new Tries({
      service, db, claims: new Claims(db, transactions.limits),
      handler: this.handler as Handler<Tx, Consumed>, awaitsStandby, hasLeases: installation.leases,
    }, letters, outbox);
    const parts = {
      service, letters, tries, observer: new Observer(options, log),
      slots: this.scheduler, catchUp: this.laneCatchUp, pacing: this.linePacing, finders: this.messageFinders,
    };
    const retryLoop = new RetryLoop(parts);
    return { letters, outbox, tries, retryLoop, deliveries: new Deliveries(parts, retryLoop, outbox) };
  }
}
