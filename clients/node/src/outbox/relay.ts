import { Database } from '../database/database.js';
import { checkInbox } from '../database/installation.js';
import type { OutboxMetrics } from '../destinations/types.js';
import { Maintenance } from '../hosting/maintenance.js';
import { markAsNotPolling } from '../hosting/polling.js';
import { runDue } from '../hosting/run_due.js';
import { Service } from '../hosting/service.js';
import { Startup, type Step } from '../hosting/startup.js';
import type { RelayOptions, StartOptions, Status } from '../hosting/types.js';
import { UsageError } from '../messages/errors.js';
import type { Adapter, Logger, Nothing, Published } from '../types.js';
import { Destinations } from './destinations.js';
import { Dispatcher } from './dispatcher.js';
import { PERMITS } from './throttle.js';

const POLL_MS = 500;
/** The rest of the pool is left to the application's requests. */
const CONNECTIONS = 2;

function requireDestination<Tx>(service: Service<Tx>): void {
  service.shutdown.throwIfBegun();
  if (!service.canPublish) throw new UsageError('a relay needs the option publish or effects');
}

/**
 * Publishes the messages that an adapter's send() has stored under the sender's name, or performs
 * their effects. Any number of relays may serve one sender. Its members work as a Runner's do.
 */
export class Relay<Tx = unknown> {
  readonly logger: Logger;
  readonly publishTimeoutMs: number;
  private readonly relayService: Service<Tx>;
  private readonly relayStartup: Startup<Tx, Dispatcher<Tx>>;
  private readonly relayMaintenance: Maintenance<Tx>;

  constructor(adapter: Adapter<Tx>, readonly sender: string, options: RelayOptions = {}) {
    this.relayService = new Service(adapter, sender, options, { slots: PERMITS, connections: CONNECTIONS });
    this.relayStartup = new Startup(this.relayService, (step) => this.connect(step));
    this.relayMaintenance = new Maintenance(this.relayService);
    if (!this.relayService.deadlines.isPolling) markAsNotPolling(this);
    this.logger = this.relayService.log.logger;
    this.publishTimeoutMs = this.relayService.publishTimeoutMs;
  }

  /** Waits for the database, unless told not to. The publisher must have been set by now. */
  async start(options?: StartOptions): Promise<void> {
    requireDestination(this.relayService);
    this.relayService.health.needsStart = true;
    this.relayService.deadlines.noteStart();
    if (options?.wait === false) this.relayStartup.beginInBackground();
    else await this.relayStartup.parts();
  }

  /**
   * With polling: false, publishes and performs what is due, and returns within that time. The
   * result is false if the time has run out first.
   */
  runDue(withinMs: number): Promise<boolean> {
    const service = this.relayService;
    return runDue(service, withinMs, { publishTimeoutMs: service.publishTimeoutMs }, async (giveUpAt) => {
      requireDestination(service);
      const dispatcher = await this.relayStartup.parts(giveUpAt);
      const hasDue = () => dispatcher.dueCheck.hasDue({ withLetters: false });
      return { loops: [dispatcher], hasDue, maintenance: this.relayMaintenance };
    });
  }

  /** Lets running publishes and effects finish within the grace period. */
  stop(): Promise<void> {
    return this.relayService.stop();
  }

  status(): Status {
    return this.relayService.health.status();
  }

  outboxMetrics(): OutboxMetrics {
    return this.relayService.outboxMetrics();
  }

  setDefaultPublisher(publish: (message: Published) => Nothing): void {
    this.relayService.setDefaultPublisher(publish);
  }

  reportSourceWaiting(source = ''): void {
    this.relayService.health.sourceWaits(source);
  }

  reportSourceError(error: unknown, source = ''): void {
    this.relayService.health.sourceFailed(source, error);
  }

  reportSourceReady(source = ''): void {
    this.relayService.health.sourceIsReady(source);
  }

  private async connect(step: Step): Promise<Dispatcher<Tx>> {
    const service = this.relayService;
    const installation = await step(() => service.findInbox(), { mayRefuse: true });
    const db = new Database(service.transactions, this.sender, service.options);
    await step(() => checkInbox(db, installation));
    const dispatcher = new Dispatcher(service, new Destinations(service),
      { isRelay: true, olderThanMs: 0, pollMs: POLL_MS });
    service.runLoop(() => dispatcher.run());
    this.relayMaintenance.startIfPolling();
    return dispatcher;
  }
}
