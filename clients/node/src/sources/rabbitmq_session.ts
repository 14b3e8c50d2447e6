// A connection to RabbitMQ with one channel. It is never repaired, only replaced.

import type { ChannelModel, ConfirmChannel } from 'amqplib';
import { settlesWithin, within } from '../timers.js';
import { connectToBroker } from './broker_connection.js';

const OPEN_MS = 10_000;
const CLOSE_MS = 2000;

export class Session {
  /** Resolves with the reason once the session is of no more use. */
  readonly ended: Promise<Error>;
  private resolveEnded: ((reason: Error) => void) | undefined;
  private readonly socket = new AbortController();
  private connection: ChannelModel | undefined;
  private channel: ConfirmChannel | undefined;

  constructor(private readonly url: string) {
    this.ended = new Promise((resolve) => { this.resolveEnded = resolve; });
  }

  open(): Promise<ConfirmChannel> {
    return within(OPEN_MS, 'connecting', this.connect());
  }

  readonly end = (reason?: Error): void => {
    this.resolveEnded?.(reason ?? new Error('the connection was closed'));
  };

  /** Never throws, and does not wait long for a broker that is gone. */
  async close(): Promise<void> {
    this.end();
    await settlesWithin(CLOSE_MS, this.sayGoodbye());
    this.socket.abort();
  }

  private async connect(): Promise<ConfirmChannel> {
    this.connection = await connectToBroker(this.url, this.socket.signal);
    this.connection.on('error', this.end).on('close', this.end);
    // A channel also closes with its connection, but only the connection's event has the reason.
    this.channel = (await this.connection.createConfirmChannel()).on('error', this.end);
    return this.channel;
  }

  private async sayGoodbye(): Promise<void> {
    // Closing only the connection could overtake the last acknowledgements.
    await this.channel?.close().catch(() => undefined);
    await this.connection?.close();
  }
}
