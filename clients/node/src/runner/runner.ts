import { Database } from '../database/database.js';
import { readStandbyAccess } from '../database/standby.js';
import type { OutboxMetrics } from '../destinations/types.js';
import { Maintenance } from '../hosting/maintenance.js';
import { isHosted, markAsNotPolling } from '../hosting/polling.js';
import { runDue } from '../hosting/run_due.js';
import { Service } from '../hosting/service.js';
import { occupyConsumer } from '../hosting/shared_consumers.js';
import { Startup, type Step } from '../hosting/startup.js';
import type { StartOptions, Status } from '../hosting/types.js';
import { DatabaseUnavailable, RunnerStopped, UsageError, requireFunction } from '../messages/errors.js';
import { LogEvent } from '../messages/events.js';
import { Lanes } from '../order/lanes.js';
import type { Adapter, Handler, Logger, Message, Nothing, Published } from '../types.js';
import { parkingLane } from './finders.js';
import { type Parts, type Scheduling, assemble, createScheduling } from './parts.js';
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
  private readonly runnerStartup: Startup<Tx, Parts<Tx>>;
  private readonly runnerScheduling: Scheduling;
  private readonly runnerMaintenance: Maintenance<Tx>;
  private readonly keyLanes = new Lanes();
  private readonly createTestService: () => Service<Tx>;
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
    const scheduling = this.runnerScheduling = createScheduling(service, options);
    this.runnerMaintenance = new Maintenance(service, (step) => scheduling.slots.forDelivery(step));
    service.onStandstill = () => { scheduling.slots.turnAwayDeliveries((giveUpAt) => service.refusalAfter(giveUpAt)); };
    this.createTestService = () => new Service(adapter, consumer, options, { slots, connections: 1, isInTest: true });
  }

  /** How many handlers run at once. */
  get slots(): number {
    return this.runnerScheduling.slots.size;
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
  setDefaultPublisher(publish: (message: Published) => Nothing): void {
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

  /**
   * Waits until a claim would work, and starts the retry loop and the dispatcher. Throws UsageError
   * if the inbox is missing or too old, or if a running runner has this consumer and another handler.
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
      await this.runnerStartup.parts();
    }
  }

  /** Waits until a claim would work again. Call it before resubscribing. */
  ready(): Promise<void> {
    return this.accept(null, ({ letters }) => this.runnerService.throughOutages(() => letters.check()));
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
    const task = this.runnerScheduling.finders.taskOf(message, envelope);
    task.giveUpAt = this.runnerService.timeToGiveUp();
    await this.accept(this.runnerScheduling.catchUp.laneOf(task.key) ?? parkingLane(task), ({ deliveries }, leaveLane) =>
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
    const task = this.runnerScheduling.finders.taskOf(message, envelope);
    task.giveUpAt = this.runnerService.timeToGiveUp();
    const store = () => this.accept(task.key ?? parkingLane(task), ({ deliveries }) => deliveries.receive(task),
      failsAtOutage ? this.runnerStartup.partsUnlessAway() : undefined);
    await (task.key === null ? store() : this.runnerScheduling.pacing.hurrying(task.key, store));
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
    const task = this.runnerScheduling.finders.taskOf(message, envelope);
    const service = this.createTestService();
    return assemble(service, await service.findInbox(), this.handler as Handler<Tx, Consumed>).tries.runForTest(task);
  }

  /** Lets running handlers finish within the grace period, and then ends their transactions. */
  stop(): Promise<void> {
    this.runnerScheduling.slots.turnAwayDeliveries(() => new RunnerStopped());
    return this.runnerService.stop();
  }

  /** Joins the lane before it waits for anything. */
  private async accept(
    lane: string | null, job: (started: Parts<Tx>, leaveLane?: () => void) => Promise<unknown>,
    starting = this.runnerStartup.parts(),
  ): Promise<void> {
    const run = (leaveLane?: () => void) => starting.then((started) => job(started, leaveLane));
    await this.runnerService.shutdown.track(() => lane === null ? run() : this.keyLanes.run(lane, run));
  }

  private async connect(step: Step): Promise<Parts<Tx>> {
    const service = this.runnerService;
    const installation = await step(() => service.findInbox(), { mayRefuse: true });
    const awaitsStandby = installation.portable && await mayAwaitStandby(service, step);
    const handler = this.handler as Handler<Tx, Consumed>;
    const started = assemble(service, installation, handler, { scheduling: this.runnerScheduling, awaitsStandby });
    await step(() => started.letters.check());
    occupyConsumer(service, installation, this.handler);
    service.runLoop(() => started.retryLoop.run());
    service.runLoop(() => started.outbox.dispatcher.run());
    this.runnerMaintenance.startIfPolling();
    return started;
  }
}
