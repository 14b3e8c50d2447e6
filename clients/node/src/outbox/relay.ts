import { checkInbox } from '../database/installation.js';
import { UsageError } from '../messages/errors.js';
import { Runtime } from '../runner/runtime.js';
import type { RelayOptions, StartOptions, Status } from '../runner/types.js';
import type { Adapter, Logger, Published } from '../types.js';
import { Outbox } from './outbox.js';
import { BATCH_SIZE, keepRelaying } from './relay_loop.js';
import { takeUnsent } from './sweep.js';

const POLL_MS = 500;
/** The rest of the pool is left to the application's requests. */
const CONNECTIONS = 2;

/**
 * Publishes the messages that an adapter's send() has stored under the sender's name, or performs
 * their effects. Any number of relays may serve one sender. Its members work as a Runner's do.
 */
export class Relay<Tx = unknown> {
  readonly logger: Logger;
  readonly publishTimeoutMs: number;
  private readonly runtime: Runtime<Tx>;
  private starting: Promise<void> | undefined;

  constructor(adapter: Adapter<Tx>, readonly sender: string, options: RelayOptions = {}) {
    this.runtime = new Runtime(adapter, sender, options, { slots: BATCH_SIZE, connections: CONNECTIONS });
    this.logger = this.runtime.log.logger;
    this.publishTimeoutMs = this.runtime.publishTimeoutMs;
  }

  /** Waits for the database, unless told not to. The publisher must have been set by now. */
  async start(options?: StartOptions): Promise<void> {
    const { runtime } = this;
    runtime.shutdown.throwIfBegun();
    if (!runtime.canPublish) throw new UsageError('a relay needs the option publish or effects');
    this.starting ??= runtime.start(() => this.connect());
    if (options?.wait === false) runtime.logRefusal(this.starting);
    else await this.starting;
  }

  /** Lets running publishes and effects finish within the grace period. */
  stop(): Promise<void> {
    return this.runtime.stop();
  }

  status(): Status {
    return this.runtime.health.status();
  }

  setDefaultPublisher(publish: (message: Published) => unknown): void {
    this.runtime.setDefaultPublisher(publish);
  }

  reportSourceWaiting(source = ''): void {
    this.runtime.health.sourceWaits(source);
  }

  reportSourceError(error: unknown, source = ''): void {
    this.runtime.health.sourceFailed(source, error);
  }

  reportSourceReady(source = ''): void {
    this.runtime.health.sourceIsReady(source);
  }

  private async connect(): Promise<void> {
    const { runtime } = this;
    const installation = await runtime.waitForInbox();
    const { db } = new Outbox(runtime);
    await runtime.throughOutages(() => checkInbox(db, installation));
    const take = () => runtime.health.watchPoll(takeUnsent(db, BATCH_SIZE, '0'));
    runtime.runLoop(() => keepRelaying(runtime, db, POLL_MS, take));
  }
}
