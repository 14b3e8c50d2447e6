// The RabbitMQ consumer and relay, on amqplib.

import type { ConsumeMessage } from 'amqplib';
import type { PoolClient } from 'pg';
import { publishWith } from './destinations/broker.js';
import type { RelayOptions } from './hosting/types.js';
import { UsageError, requireFunction } from './messages/errors.js';
import type { Relay } from './outbox/relay.js';
import { Runner } from './runner/runner.js';
import type { Consumed, Delivery, RunnerOptions } from './runner/types.js';
import {
  type HostOptions, refuseOptions, runRelay, runTogether, withRunner,
} from './sources/hosting.js';
import { Publisher, type Routing } from './sources/rabbitmq_publisher.js';
import { type Queue, Subscription, defaultMessage } from './sources/rabbitmq_subscription.js';
import type { Handler, Message, Outgoing, Published } from './types.js';

interface BrokerOptions<Tx> extends HostOptions<Tx> {
  /** Gets the outgoing messages. The default exchange routes them to the destination's queue. */
  exchange?: string | undefined;
  /** False drops an outgoing message that no queue takes, instead of trying it again. Default: true. */
  mandatory?: boolean | undefined;
}

export interface ConsumeOptions<Tx, M extends Outgoing = Outgoing>
  extends RunnerOptions<Buffer, M>, BrokerOptions<Tx> {
  /** The name under which the inbox keeps the messages. Default: the queue's. */
  consumer?: string | undefined;
  /**
   * Converts a delivery, for example to decompress it. By default, the id is the property message_id,
   * and the body and headers are the delivery's. It cannot be combined with findId or your own runner.
   * If it throws, the message is parked unconverted and without an id, and a replay does not call it.
   * So fix the function, have the message published again, and dismiss the parked one.
   */
  toMessage?: ((delivery: ConsumeMessage) => Message & { body: Buffer }) | undefined;
  /**
   * For a stream: how far back each subscription begins. A stream does not flag redeliveries, so
   * each new message is stored before its handler runs, and a backlog moves into the database.
   */
  rereadMs?: number | undefined;
}

export interface RabbitRelayOptions<Tx> extends RelayOptions, BrokerOptions<Tx> {}

export type QueueHandler<Tx> = Handler<Tx, Consumed<Buffer>> | Runner<Tx, Buffer>;

/** In amqp://app:7/rest@host, the beginning of a password would be taken for a port, and logged. */
const SPLIT_PASSWORD = /^amqps?:\/\/[^/?#@]*:\d{0,2}[/?#].*@/;

function isName(name: unknown): boolean {
  return typeof name === 'string' && Buffer.byteLength(name) <= 255;
}

function checkNames(url: string, exchange: string | undefined, queues: string[]): void {
  // The message must not quote the URL, which has a password.
  if (!URL.canParse(url) || !/^amqps?:/.test(url) || SPLIT_PASSWORD.test(url)) {
    throw new UsageError('the URL must be valid, and begin with amqp:// or amqps://; ' +
      'percent-encode special characters in the password, as in %2F for /');
  }
  if (!queues.every((queue) => queue && isName(queue)) || !isName(exchange ?? '')) {
    throw new UsageError('queue must have 1 to 255 bytes, and exchange at most 255');
  }
}

async function consumeUntil<Tx>(
  signal: AbortSignal, runner: Runner<Tx, Buffer>, queue: Queue, routing: Routing,
): Promise<void> {
  const publisher = new Publisher(queue.url, routing, runner);
  runner.setDefaultPublisher(publishWith(publisher));
  const subscription = new Subscription(runner, queue);
  signal.addEventListener('abort', () => void subscription.stop());
  try {
    if (!signal.aborted) await subscription.run();
  } finally {
    await subscription.stop();
    await publisher.close();
  }
}

/**
 * Gives each message of an existing queue to the handler, through a Runner, until SIGTERM or
 * SIGINT. It outlasts outages of the broker and the database. What the handler sends is published
 * with the destination as the routing key, unless there is a publish option.
 */
export function consume<Tx = PoolClient>(
  url: string, queue: string, handler: QueueHandler<Tx>, options?: ConsumeOptions<Tx, Published>,
): Promise<void>;
/** Mocks take their types from the last signature, and call its handler with a plain Delivery. */
export function consume<Tx = PoolClient>(
  url: string, queue: string, handler: Handler<Tx, Delivery<Buffer>>, options?: ConsumeOptions<Tx>,
): Promise<void>;
export async function consume<Tx>(
  url: string, queue: string, handler: QueueHandler<Tx>, options: ConsumeOptions<Tx, Published> = {},
): Promise<void> {
  checkNames(url, options.exchange, [queue]); // as a key, undefined would become a name
  await consumeAll(url, { [queue]: handler }, options);
}

/** As consume(), for several queues. They stop together, also if one cannot start. */
export async function consumeAll<Tx = PoolClient>(
  url: string, handlers: Record<string, QueueHandler<Tx>>, options: ConsumeOptions<Tx, Published> = {},
): Promise<void> {
  const { exchange = '', mandatory = true, toMessage = defaultMessage, rereadMs, signal, ...ofRunner } = options;
  const queues = Object.entries(handlers);
  checkNames(url, exchange, Object.keys(handlers));
  if (queues.length === 0) throw new UsageError('there must be at least one queue');
  requireFunction('toMessage', toMessage);
  // If toMessage threw, findId could still find an id, and the handler would get the raw body.
  const mayFindId = options.findId != null || queues.some(([, handler]) => handler instanceof Runner);
  if (options.toMessage && mayFindId) {
    throw new UsageError('toMessage sets the id, so it cannot be combined with findId or a Runner');
  }
  if (rereadMs !== undefined && !(rereadMs > 0 && rereadMs < 1e12)) {
    throw new UsageError('rereadMs must be a positive number, below 1e12');
  }
  if (queues.every(([, handler]) => handler instanceof Runner)) refuseOptions(ofRunner, 'runner');

  await runTogether(queues.map(([name, handler]) => (stopping) =>
    withRunner(handler, options.consumer ?? name, options,
      (runner) => consumeUntil(stopping, runner, { url, name, toMessage, rereadMs }, { exchange, mandatory }))),
  signal);
}

/**
 * Publishes what send() has stored under the sender's name, until SIGTERM or SIGINT. It also starts
 * and stops a runner that has no queue, such as one for webhooks, and publishes what its handler sends.
 */
export async function relay<Tx = PoolClient, B extends Buffer | string | null = Buffer | string | null>(
  url: string, sender: string | Relay<Tx> | Runner<Tx, B>,
  { exchange = '', mandatory = true, ...options }: RabbitRelayOptions<Tx> = {},
): Promise<void> {
  checkNames(url, exchange, []);
  await runRelay(sender, options, (owner) => {
    const publisher = new Publisher(url, { exchange, mandatory }, owner);
    owner.setDefaultPublisher(publishWith(publisher));
    publisher.connectEarly();
    return publisher;
  });
}
