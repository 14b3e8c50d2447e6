// A connection to RabbitMQ. It is never repaired, only replaced.

import type { ChannelModel } from 'amqplib';
import { asError } from '../messages/errors.js';
import { settlesWithin, within } from '../timers.js';
import { connectToBroker } from './broker_connection.js';

export const OPEN_MS = 10_000;
export const CLOSE_MS = 2000;

export class Session {
  readonly opened: Promise<ChannelModel>;
  /** Resolves with the reason once the session is of no more use. */
  readonly ended: Promise<Error>;
  endReason: Error | undefined;
  /** When and why the broker stopped reading from it. */
  block: { since: number; reason: string } | undefined;
  private resolveEnded: ((reason: Error) => void) | undefined;
  private readonly socket = new AbortController();
  private connection: ChannelModel | undefined;

  constructor(url: string) {
    this.ended = new Promise((resolve) => { this.resolveEnded = resolve; });
    this.opened = within(OPEN_MS, 'connecting', this.connect(url));
    this.opened.catch(this.end);
  }

  readonly end = (reason?: unknown): void => {
    this.endReason ??= asError(reason ?? new Error('the connection was closed'));
    this.resolveEnded?.(this.endReason);
  };

  /** Never throws, and does not wait long for a broker that is gone. */
  async close(): Promise<void> {
    this.end();
    if (this.connection) await settlesWithin(CLOSE_MS, this.connection.close());
    this.socket.abort();
  }

  private async connect(url: string): Promise<ChannelModel> {
    this.connection = await connectToBroker(url, this.socket.signal);
    return this.connection.on('error', this.end).on('close', this.end)
      .on('blocked', (reason: string) => { this.block = { since: performance.now(), reason }; })
      .on('unblocked', () => { this.block = undefined; });
  }
}
