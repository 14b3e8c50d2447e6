// The channels on which one connection publishes, with pipelined confirmations.
//
// Each exchange has a channel with many messages in flight. The broker refuses a message by closing
// that channel, and does not say which one it means. So the unconfirmed ones are sent again, one at
// a time, on another channel:
//
//     shared   a b C d    a is confirmed, and then C closes the channel
//     singly   b, C, d    only C fails; b may now have arrived twice
//
// A routing key that the broker has forbidden then goes singly, until one of its messages succeeds.

import type { Duplex } from 'node:stream';
import { finished } from 'node:stream/promises';
import type { ChannelModel, ConfirmChannel, Message } from 'amqplib';
import { InvalidMessage, asError } from '../messages/errors.js';
import { within } from '../timers.js';
import type { Published } from '../types.js';
import { publishOptions } from './rabbitmq_properties.js';

/** Further exchanges use the default exchange's channel, so a low channel_max is enough. */
const MOST_SHARED = 8;
const MOST_FORBIDDEN = 1000;
const ACCESS_REFUSED = 403;
const PRECONDITION_FAILED = 406;

type Refusal = Error & { code?: number };

interface Confirmation {
  deliveryTag: number;
  multiple: boolean;
}

/** A message on its way. */
interface Flight {
  exchange: string;
  message: Published;
  resolve: (isRouted: boolean) => void;
  reject: (error: unknown) => void;
  isReturned: boolean;
  channel?: PublishingChannel;
  tag?: number;
}

function routeOf({ exchange, message }: Flight): string {
  return JSON.stringify([exchange, message.destination]);
}

/**
 * amqplib reuses a closed channel's number while that channel's frames still wait for the socket,
 * and the broker then closes the connection. Only this private member tells when they have left.
 */
function outputOf(channel: ConfirmChannel): Duplex | undefined {
  const { ch, connection } = channel as unknown as
    { ch: number; connection?: { channels?: ({ buffer?: Duplex } | null)[] } };
  return connection?.channels?.[ch]?.buffer;
}

/** It counts the tags itself, because older versions of amqplib miscount after an encoding error. */
class PublishingChannel {
  isUsable = true;
  private channel: ConfirmChannel | undefined;
  private lastTag = 0;
  /** In the order of their tags. Until the channel is open, they have none. */
  private readonly flights = new Set<Flight>();

  constructor(
    private readonly opened: Promise<ConfirmChannel>,
    private readonly onRefusal: (refusal: Refusal, flight: Flight) => void,
  ) {
    opened.then((channel) => { this.attach(channel); }, (error: unknown) => {
      this.isUsable = false;
      for (const flight of this.flights) flight.reject(error);
    });
  }

  publish(flight: Flight): void {
    Object.assign(flight, { channel: this, tag: undefined, isReturned: false });
    this.flights.add(flight);
    if (this.channel) this.write(this.channel, flight);
  }

  /** Returns whether it was still unconfirmed. */
  forget(flight: Flight): boolean {
    return this.flights.delete(flight);
  }

  close(): void {
    this.isUsable = false;
    this.opened.then((channel) => channel.close()).catch(() => undefined);
  }

  private attach(channel: ConfirmChannel): void {
    this.channel = channel
      .on('ack', (confirmation: Confirmation) => {
        for (const flight of this.take(confirmation)) flight.resolve(!flight.isReturned);
      })
      .on('nack', (confirmation: Confirmation) => {
        for (const flight of this.take(confirmation)) flight.reject(new Error('message nacked'));
      })
      // An unroutable message is confirmed too, but only after this.
      .on('return', ({ properties }: Message) => {
        for (const flight of this.flights) flight.isReturned ||= flight.message.id === properties.messageId;
      })
      .on('error', (refusal: Refusal) => {
        // idem_causes masks quoted text, and amqplib quotes the broker's reason.
        refusal.message = refusal.message.replace(/ with message "(.*)"$/s, ': $1');
        this.isUsable = false;
        for (const flight of this.flights) this.onRefusal(refusal, flight);
        this.flights.clear();
      });
    for (const flight of this.flights) this.write(channel, flight);
  }

  private write(channel: ConfirmChannel, flight: Flight): void {
    const { exchange, message } = flight;
    const content = (message.body as Buffer | null) ?? Buffer.alloc(0); // AMQP has no null body
    try {
      channel.publish(exchange, message.destination, content, publishOptions(exchange, message));
      flight.tag = ++this.lastTag;
    } catch (error) {
      this.flights.delete(flight);
      const isUnencodable = error instanceof TypeError || error instanceof RangeError;
      flight.reject(isUnencodable ? new InvalidMessage('AMQP cannot encode it', { cause: error }) : asError(error));
    }
  }

  private* take({ deliveryTag, multiple }: Confirmation): Generator<Flight> {
    for (const flight of this.flights) {
      if (flight.tag === undefined || flight.tag > deliveryTag) return;
      if (!multiple && flight.tag < deliveryTag) continue;
      this.flights.delete(flight);
      yield flight;
    }
  }
}

export class PublishingChannels {
  private readonly flights = new Set<Flight>();
  private readonly shared = new Map<string, PublishingChannel>();
  private single: PublishingChannel | undefined;
  /** Only the first is in flight. */
  private readonly suspects = new Set<Flight>();
  /** Routes, oldest first. */
  private readonly forbidden = new Set<string>();
  /** The output of channels that the broker has closed. */
  private readonly draining = new Set<Promise<unknown>>();

  constructor(private readonly connection: Promise<ChannelModel>) {}

  /** Returns whether a queue has taken it. */
  async publish(exchange: string, message: Published, timeoutMs: number): Promise<boolean> {
    let flight!: Flight;
    const outcome = new Promise<boolean>((resolve, reject) => {
      flight = { exchange, message, resolve, reject, isReturned: false };
    });
    this.flights.add(flight);
    if (this.isForbidden(flight)) this.publishSingly(flight);
    else this.sharedChannel(exchange).publish(flight);
    try {
      const isRouted = await within(timeoutMs, 'publish', outcome);
      if (flight.channel === this.single) this.forbidden.delete(routeOf(flight));
      return isRouted;
    } finally {
      this.release(flight);
    }
  }

  /** Ends all publishes with that error. */
  abandon(error: unknown): void {
    this.single?.close();
    this.suspects.clear();
    for (const flight of this.flights) flight.reject(error);
  }

  private release(flight: Flight): void {
    this.flights.delete(flight);
    const wasUnconfirmed = flight.channel?.forget(flight);
    const [first] = this.suspects;
    this.suspects.delete(flight);
    if (flight !== first) return;
    if (wasUnconfirmed) this.single?.close(); // a late refusal would pass for that of the next message
    this.publishNextSuspect();
  }

  private sharedChannel(exchange: string): PublishingChannel {
    const own = this.shared.get(exchange);
    if (own?.isUsable) return own;
    for (const [name, each] of this.shared) if (!each.isUsable) this.shared.delete(name);
    const name = this.shared.size < MOST_SHARED ? exchange : '';
    const channel = this.shared.get(name) ?? new PublishingChannel(this.open(), this.suspect);
    this.shared.set(name, channel);
    return channel;
  }

  private readonly suspect = (refusal: Refusal, flight: Flight): void => {
    if (refusal.message.includes(`no exchange '${flight.exchange}' in`)) { // each would fail alike
      flight.reject(refusal);
    } else {
      this.publishSingly(flight);
    }
  };

  private isForbidden(flight: Flight): boolean {
    return this.forbidden.size > 0 && this.forbidden.has(routeOf(flight));
  }

  private forbid(flight: Flight): void {
    const [oldest = ''] = this.forbidden.add(routeOf(flight));
    if (this.forbidden.size > MOST_FORBIDDEN) this.forbidden.delete(oldest);
  }

  private publishSingly(flight: Flight): void {
    if (this.suspects.add(flight).size === 1) this.publishNextSuspect();
  }

  private publishNextSuspect(): void {
    // One without a channel is here only for its route, which may have been allowed meanwhile.
    for (const each of this.suspects) {
      if (each.channel || this.isForbidden(each)) break;
      this.suspects.delete(each);
      this.sharedChannel(each.exchange).publish(each);
    }
    const [flight] = this.suspects;
    if (!flight) return;
    if (!this.single?.isUsable) {
      this.single = new PublishingChannel(this.open(), (refusal, guilty) => {
        if (refusal.code === ACCESS_REFUSED) this.forbid(guilty);
        guilty.reject(refusal.code === PRECONDITION_FAILED ? new InvalidMessage(refusal.message) : refusal);
      });
    }
    this.single.publish(flight);
  }

  private async open(): Promise<ConfirmChannel> {
    const connection = await this.connection;
    while (this.draining.size > 0) await Promise.all(this.draining);
    const channel = await connection.createConfirmChannel();
    return channel.on('error', () => {
      const output = outputOf(channel);
      if (!output) return;
      const drained: Promise<unknown> = finished(output).catch(() => undefined)
        .then(() => this.draining.delete(drained));
      this.draining.add(drained);
    });
  }
}
