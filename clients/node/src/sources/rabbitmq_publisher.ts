// Publishes what handlers send. It has a connection of its own, because a broker that is short of
// memory or disk stops reading from publishers, and would then not see acknowledgements either.

import type { ConfirmChannel, Message } from 'amqplib';
import { InvalidMessage, RunnerStopped, asError } from '../messages/errors.js';
import type { Outgoing } from '../types.js';
import { Session } from './rabbitmq_session.js';

export class Publisher {
  private current: { session: Session; channel: Promise<ConfirmChannel> } | undefined;
  /** The broker also confirms a message that no queue took, but returns it first. */
  private readonly unconfirmed = new Set<{ id: string; isReturned: boolean }>();
  private isClosed = false;

  constructor(private readonly url: string, private readonly exchange: string) {}

  /** The destination is the routing key. */
  async publish({ id, destination, body, headers }: Outgoing<Buffer | null>): Promise<void> {
    if (this.isClosed) throw new RunnerStopped();
    const channel = await (this.current ??= this.open()).channel;
    const state = { id, isReturned: false };
    this.unconfirmed.add(state);
    try {
      await new Promise<void>((resolve, reject) => {
        const options = { messageId: id, headers, persistent: true, mandatory: true };
        const content = body ?? Buffer.alloc(0); // AMQP has no null body
        channel.publish(this.exchange, destination, content, options, (error: unknown) => {
          if (error) reject(asError(error));
          else resolve();
        });
      });
    } catch (error) {
      const cannotEncode = error instanceof TypeError || error instanceof RangeError;
      throw cannotEncode ? new InvalidMessage('AMQP cannot encode it', { cause: error }) : error;
    } finally {
      this.unconfirmed.delete(state);
    }
    if (state.isReturned) throw new Error(`no queue takes the routing key ${destination}`);
  }

  async close(): Promise<void> {
    this.isClosed = true;
    await this.current?.session.close();
  }

  private open(): { session: Session; channel: Promise<ConfirmChannel> } {
    const session = new Session(this.url);
    const channel = session.open().then((opened) => opened.on('return', (message: Message) => {
      // Two copies of an incoming message may be publishing the same id.
      for (const state of this.unconfirmed) {
        if (state.id === message.properties.messageId) state.isReturned = true;
      }
    }));
    channel.catch(session.end);
    void session.ended.then(() => {
      this.current = undefined;
      return session.close();
    });
    return { session, channel };
  }
}
