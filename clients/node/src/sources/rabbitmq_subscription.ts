// Feeds a queue's deliveries to a runner, and resubscribes for as long as it runs.

import type { Channel, ConsumeMessage } from 'amqplib';
import { describe } from '../messages/error_text.js';
import { RunnerStopped, UnstorableMessage, asError } from '../messages/errors.js';
import { explain } from '../messages/log_text.js';
import { bytesOf } from '../messages/values.js';
import type { Runner } from '../runner/runner.js';
import { backoff, pause } from '../timers.js';
import type { Message } from '../types.js';
import { Session } from './rabbitmq_session.js';

const LONGEST_PAUSE_MS = 5000;
/** A session that has lasted this long was no failed attempt. */
const STABLE_MS = 10_000;

export function defaultMessage({ properties, content }: ConsumeMessage): Message {
  const id = properties.messageId as string | undefined;
  return { id, body: content, headers: properties.headers };
}

export class Subscription<Tx> {
  private readonly stopping = new AbortController();
  private session: Session | undefined;
  private unsubscribe: (() => Promise<unknown>) | undefined;

  constructor(
    private readonly runner: Runner<Tx, Buffer>, private readonly url: string,
    private readonly queue: string,
    private readonly toMessage: (delivery: ConsumeMessage) => Message,
  ) {}

  /** Returns after stop(). Throws only what the runner's start does. */
  async run(): Promise<void> {
    try {
      for (let failures = 1; ; failures++) {
        // Each subscription costs the prefetched messages one of their limited deliveries.
        await this.runner.ready();
        const started = performance.now();
        const reason = await this.consume();
        if (this.stopping.signal.aborted) return;
        this.log('warn', `reconnecting to RabbitMQ ${explain(reason)}`);
        if (performance.now() - started > STABLE_MS) failures = 1;
        await pause(backoff(failures, LONGEST_PAUSE_MS), this.stopping.signal);
      }
    } catch (error) {
      if (!(error instanceof RunnerStopped)) throw error;
    }
  }

  async stop(): Promise<void> {
    this.stopping.abort();
    this.unsubscribe?.().catch(() => undefined);
    await this.runner.stop();
    this.session?.end();
  }

  /** Returns why the session has ended. */
  private async consume(): Promise<Error> {
    const session = this.session = new Session(this.url);
    this.subscribe(session).catch((error: unknown) => { session.end(asError(error)); });
    const reason = await session.ended;
    await session.close();
    return reason;
  }

  private async subscribe(session: Session): Promise<void> {
    const channel = await session.open();
    // With a second delivery at hand, a slot need not wait for the broker.
    await channel.prefetch(Math.min(2 * this.runner.slots, 0xffff));
    if (this.stopping.signal.aborted) return;
    const { consumerTag } = await channel.consume(this.queue, (delivery) => {
      if (!delivery) session.end(new Error('the broker cancelled the subscription'));
      // If the channel has closed meanwhile, the broker delivers the message again.
      else this.deliver(session, channel, delivery).catch(() => undefined);
    });
    this.unsubscribe = () => channel.cancel(consumerTag);
  }

  private async deliver(
    session: Session, channel: Channel, delivery: ConsumeMessage,
  ): Promise<void> {
    const { redelivered } = delivery.fields;
    try {
      await this.runner.handle({ ...this.read(delivery), redelivered });
    } catch (error) {
      if (error instanceof UnstorableMessage) channel.reject(delivery, false);
      else if (!(error instanceof RunnerStopped)) session.end(asError(error));
      return;
    }
    channel.ack(delivery);
  }

  /** A delivery that cannot be read has no id, and so is parked. */
  private read(delivery: ConsumeMessage): Message {
    try {
      const message = this.toMessage(delivery);
      bytesOf(message.body); // throws for a body that could never be stored
      return message;
    } catch (error) {
      this.log('error', `toMessage failed ${explain(error)}`);
      return { id: undefined, body: delivery.content };
    }
  }

  private log(level: 'warn' | 'error', text: string): void {
    this.runner.logger[level](`queue '${describe(this.queue)}': ${text}`);
  }
}
