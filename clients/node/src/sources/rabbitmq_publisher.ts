// Publishes with confirmations. It has a connection of its own, because a broker that is short of
// memory or disk stops reading from publishers, and would then not see acknowledgements either.
// Each message in flight has a channel to itself, because the broker closes one to refuse a message.

import type { ConfirmChannel } from 'amqplib';
import { InvalidMessage, RunnerStopped, asError } from '../messages/errors.js';
import type { Broker } from '../outbox/broker.js';
import type { Runner } from '../runner/runner.js';
import { pause, within } from '../timers.js';
import type { Published } from '../types.js';
import { publishOptions } from './rabbitmq_properties.js';
import { Session } from './rabbitmq_session.js';

const SOURCE = 'RabbitMQ publisher';
const WATCH_MS = 1000;
/** A short block is waited out. During a longer one publishing fails at once, to free the slots. */
const BLOCK_MS = 5000;
const PRECONDITION_FAILED = 406;

type Owner = Pick<Runner<unknown>,
  'publishTimeoutMs' | 'reportSourceWaiting' | 'reportSourceReady' | 'reportSourceError'>;

export interface Routing {
  exchange: string;
  /** Whether a message fails if no queue takes it. */
  mandatory: boolean;
}

/** Publishes one message at a time. */
class PublishingChannel {
  private readonly opened: Promise<ConfirmChannel>;
  private endReason: Error | undefined;
  private isReturned = false;
  private rejectCurrent: ((reason: Error) => void) | undefined;

  constructor(private readonly session: Session) {
    this.opened = this.open();
  }

  get isUsable(): boolean {
    return !this.endReason && !this.session.endReason;
  }

  /** Returns whether a queue has taken it. After an error, call end(). */
  async publish(exchange: string, message: Published): Promise<boolean> {
    this.isReturned = false;
    try {
      await new Promise<void>((resolve, reject) => {
        this.rejectCurrent = reject;
        this.send(exchange, message).then(resolve, reject);
      });
    } catch (error) {
      if (error instanceof TypeError || error instanceof RangeError) {
        throw new InvalidMessage('AMQP cannot encode it', { cause: error });
      }
      // amqplib's callback says only that the channel has closed. The events have the reason.
      throw this.endReason ?? this.session.endReason ?? error;
    }
    return this.wasRouted();
  }

  end(reason: Error): void {
    if (this.endReason) return;
    this.endReason = reason;
    this.rejectCurrent?.(reason);
    this.opened.then((channel) => channel.close()).catch(() => undefined);
  }

  /** The broker also confirms a message that no queue took, but returns it first. */
  private wasRouted(): boolean {
    return !this.isReturned;
  }

  private async open(): Promise<ConfirmChannel> {
    const connection = await this.session.opened;
    return (await connection.createConfirmChannel())
      .on('return', () => { this.isReturned = true; })
      .on('error', (error: Error & { code?: number }) => {
        // idem_causes masks quoted text, and amqplib quotes the broker's reason.
        error.message = error.message.replace(/ with message "(.*)"$/s, ': $1');
        this.end(error.code === PRECONDITION_FAILED ? new InvalidMessage(error.message) : error);
      });
  }

  private async send(exchange: string, message: Published): Promise<void> {
    const channel = await this.opened;
    if (this.endReason) throw this.endReason;
    const content = (message.body as Buffer | null) ?? Buffer.alloc(0); // AMQP has no null body
    const refusal = await new Promise((resolve) => {
      channel.publish(exchange, message.destination, content, publishOptions(exchange, message), resolve);
    });
    if (refusal) throw asError(refusal);
  }
}

export class Publisher implements Broker {
  readonly concurrency = 100;
  dropped = 0;
  isAway = false;
  private session: Session | undefined;
  private watching: Promise<void> | undefined;
  private readonly idle: PublishingChannel[] = [];
  private readonly busy = new Set<PublishingChannel>();
  private readonly closing = new AbortController();

  constructor(
    private readonly url: string, private readonly routing: Routing, private readonly owner: Owner,
  ) {}

  /** Otherwise the first message does, since many consumers never send. */
  connectEarly(): void {
    this.isAway = true;
    this.owner.reportSourceWaiting(SOURCE);
    this.watching = this.watch();
  }

  /** The destination is the routing key. */
  async publish(message: Published): Promise<void> {
    this.watching ??= this.watch();
    const session = await this.requireSession();
    const channel = this.borrowChannel(session);
    let isRouted;
    this.busy.add(channel);
    try {
      isRouted = await within(this.owner.publishTimeoutMs, 'publish',
        channel.publish(message.properties.exchange ?? this.routing.exchange, message));
    } catch (error) {
      channel.end(asError(error));
      if (session.endReason && session === this.session) this.noteOutage(session.endReason);
      throw error;
    } finally {
      this.busy.delete(channel);
    }
    this.idle.push(channel);
    if (isRouted) return;
    if (this.routing.mandatory) {
      throw new Error(`no queue takes the routing key ${message.destination}; ` +
        'bind one, or turn the option mandatory off to drop such messages');
    }
    this.dropped++;
  }

  async close(): Promise<void> {
    this.closing.abort();
    await this.session?.close();
  }

  private borrowChannel(session: Session): PublishingChannel {
    for (let channel = this.idle.pop(); channel; channel = this.idle.pop()) {
      if (channel.isUsable) return channel;
    }
    return new PublishingChannel(session);
  }

  private async requireSession(): Promise<Session> {
    if (this.closing.signal.aborted) throw new RunnerStopped();
    if (!this.session || this.session.endReason) {
      void this.session?.close();
      this.session = new Session(this.url);
    }
    const { session } = this;
    try {
      await session.opened;
      if (session.block && performance.now() > session.block.since + BLOCK_MS) {
        throw new Error(`RabbitMQ has blocked publishing: ${session.block.reason}`);
      }
    } catch (error) {
      this.noteOutage(error);
      throw error;
    }
    return session;
  }

  /** It comes before a publish fails, so that the caller can tell an outage from a refusal. */
  private noteOutage(error: unknown): void {
    if (this.closing.signal.aborted) return;
    this.isAway = true;
    this.owner.reportSourceError(error, SOURCE);
  }

  /** Keeps the status true while nothing is sent, and ends the waiting in a long block. */
  private async watch(): Promise<void> {
    while (!this.closing.signal.aborted) {
      try {
        await this.requireSession();
        this.isAway = false;
        this.owner.reportSourceReady(SOURCE);
      } catch (error) {
        for (const channel of this.busy) channel.end(asError(error));
      }
      await pause(WATCH_MS, this.closing.signal);
    }
  }
}
