// Feeds a queue's deliveries to a runner, and resubscribes for as long as it runs.

import type { Channel, ConsumeMessage } from 'amqplib';
import { describe, reasonOf } from '../messages/error_text.js';
import { RunnerStopped, UnstorableMessage, UsageError } from '../messages/errors.js';
import { roundedHeaders } from '../messages/headers.js';
import { explain } from '../messages/log_text.js';
import { bytesOf } from '../messages/values.js';
import type { Runner } from '../runner/runner.js';
import { backoff, pause, settlesWithin, within } from '../timers.js';
import type { Message } from '../types.js';
import { incomingProperties } from './rabbitmq_properties.js';
import { CLOSE_MS, OPEN_MS, Session } from './rabbitmq_session.js';

const LONGEST_PAUSE_MS = 5000;
/** A session that has lasted this long was no failed attempt. */
const STABLE_MS = 10_000;
/** The argument that says where to begin in a stream, and a header of all its deliveries. */
const STREAM_OFFSET = 'x-stream-offset';
const PRECONDITION_FAILED = 406;

export interface Queue {
  url: string;
  name: string;
  toMessage: (delivery: ConsumeMessage) => Message;
  rereadMs: number | undefined;
}

export function defaultMessage({ properties, content }: ConsumeMessage): Message {
  const id = properties.messageId as string | undefined;
  return { id, body: content, headers: properties.headers };
}

class StreamNotReread extends UsageError {}

export class Subscription<Tx> {
  private readonly stopping = new AbortController();
  private readonly name: string;
  private session: Session | undefined;
  private channel: Channel | undefined;
  /** Settles once it is known that the queue is no stream. Deliveries wait for it in their order. */
  private streamCheck: Promise<void> | undefined;
  private hasWarnedOfRounding = false;

  constructor(private readonly runner: Runner<Tx, Buffer>, private readonly queue: Queue) {
    this.name = `queue '${describe(queue.name)}'`;
  }

  /** Returns after stop(). Throws what the runner's start does, and UsageError for a stream without rereadMs. */
  async run(): Promise<void> {
    this.runner.reportSourceWaiting(this.name);
    try {
      await this.runner.start();
      for (let failures = 1; ; failures++) {
        // Each subscription costs the prefetched messages one of their limited deliveries.
        await this.runner.ready();
        const started = performance.now();
        const reason = await this.consume();
        if (reason instanceof StreamNotReread) throw reason;
        if (this.stopping.signal.aborted) return;
        this.runner.reportSourceError(
          new Error(`${this.name}: reconnecting to RabbitMQ (${reasonOf(reason)})`), this.name);
        if (performance.now() - started > STABLE_MS) failures = 1;
        await pause(backoff(failures, LONGEST_PAUSE_MS), this.stopping.signal);
      }
    } catch (error) {
      if (!(error instanceof RunnerStopped)) throw error;
    }
  }

  /** Stays subscribed to the end, so that no standby is activated while a handler runs. */
  async stop(): Promise<void> {
    this.stopping.abort();
    await this.runner.stop();
    this.session?.end();
  }

  /** Returns why the session has ended. */
  private async consume(): Promise<Error> {
    const session = this.session = new Session(this.queue.url);
    this.streamCheck = undefined;
    this.subscribe(session).catch(session.end);
    const reason = await session.ended;
    // Closing only the connection could overtake the last acknowledgements.
    if (this.channel) await settlesWithin(CLOSE_MS, this.channel.close());
    this.channel = undefined;
    await session.close();
    return reason;
  }

  private async subscribe(session: Session): Promise<void> {
    const { name, rereadMs } = this.queue;
    const connection = await session.opened;
    const channel = this.channel = await within(OPEN_MS, 'connecting', connection.createChannel());
    // A channel also closes with its connection, but only the connection's event has the reason.
    channel.on('error', session.end);
    // With a second delivery at hand, a slot need not wait for the broker.
    await channel.prefetch(Math.min(2 * this.runner.slots, 0xffff));
    if (this.stopping.signal.aborted) return;
    await channel.consume(name, (delivery) => {
      if (!delivery) session.end(new Error('the broker cancelled the subscription'));
      // If the channel has closed meanwhile, the broker delivers the message again.
      else this.deliver(session, channel, delivery).catch(() => undefined);
    }, { arguments: rereadMs ? { [STREAM_OFFSET]: `${String(Math.ceil(rereadMs / 1000))}s` } : {} });
    this.runner.reportSourceReady(this.name);
  }

  private async deliver(
    session: Session, channel: Channel, delivery: ConsumeMessage,
  ): Promise<void> {
    const rereads = this.queue.rereadMs !== undefined;
    if (!rereads && STREAM_OFFSET in (delivery.properties.headers ?? {})) {
      this.streamCheck ??= this.refuseStream(session).catch(session.end);
    }
    if (this.streamCheck) await this.streamCheck;
    if (session.endReason) return; // it would overtake a message that has to be delivered again
    if (!this.hasWarnedOfRounding) this.warnOfRounding(delivery);
    // A stream flags nothing, not even a message that has killed the last process.
    const redelivered = delivery.fields.redelivered || rereads;
    try {
      await this.runner.handle(
        { ...this.read(delivery), redelivered }, { properties: incomingProperties(delivery) });
    } catch (error) {
      if (error instanceof RunnerStopped) return;
      if (!(error instanceof UnstorableMessage)) session.end(error);
      else if (rereads) channel.ack(delivery); // a stream takes no rejections
      else channel.reject(delivery, false);
      return;
    }
    channel.ack(delivery);
  }

  /** A delivery that cannot be read has no id, and so is parked. */
  private read(delivery: ConsumeMessage): Message {
    try {
      const message = this.queue.toMessage(delivery);
      bytesOf(message.body); // throws for a body that could never be stored
      return message;
    } catch (error) {
      this.runner.logger.error(`${this.name}: toMessage failed ${explain(error)}`);
      return { ...defaultMessage(delivery), id: undefined };
    }
  }

  private warnOfRounding({ properties }: ConsumeMessage): void {
    const [header] = roundedHeaders(properties.headers ?? {});
    if (header === undefined) return;
    this.hasWarnedOfRounding = true;
    this.runner.logger.warn(`${this.name}: the header '${describe(header)}' exceeds 53 bits, ` +
      'so amqplib rounds it. Have the producer send it as text.');
  }

  /** A message that was copied from a stream keeps its header, but only a stream takes that argument. */
  private async refuseStream(session: Session): Promise<void> {
    const spare = await (await session.opened).createChannel();
    spare.on('error', () => undefined);
    await spare.prefetch(1);
    try {
      await spare.consume(this.queue.name, () => undefined, { arguments: { [STREAM_OFFSET]: 'next' } });
    } catch (error) {
      if (Reflect.get(Object(error), 'code') === PRECONDITION_FAILED) return;
      throw error;
    }
    throw new StreamNotReread(`${this.name} is a stream, which skips what is published while the consumer is away. ` +
      'Set the option rereadMs.');
  }
}
