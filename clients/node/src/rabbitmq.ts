// The RabbitMQ consumer, on amqplib.

import type { ConsumeMessage } from 'amqplib';
import type { Pool, PoolClient } from 'pg';
import { createPool } from './database/environment.js';
import { UsageError, requireFunction } from './messages/errors.js';
import { fromPool } from './pg.js';
import { DEFAULT_SLOTS, Runner } from './runner/runner.js';
import type { Delivery, RunnerOptions } from './runner/types.js';
import { Publisher } from './sources/rabbitmq_publisher.js';
import { Subscription, defaultMessage } from './sources/rabbitmq_subscription.js';
import { untilSignalled } from './sources/signals.js';
import type { Adapter, Handler, Message } from './types.js';

export interface ConsumeOptions<Tx> extends RunnerOptions {
  /** Default: a node-postgres pool of its own, configured by PGHOST and the like. */
  database?: Adapter<Tx> | undefined;
  /** The name under which the inbox keeps the messages. Default: the queue's. */
  consumer?: string | undefined;
  /** Gets what handlers send. The default exchange routes it to the destination's queue. */
  exchange?: string | undefined;
  /** Default: the id is the property message_id, and the body and headers are the delivery's. */
  toMessage?: ((delivery: ConsumeMessage) => Message & { body: Buffer }) | undefined;
  /** Stops the consumer, instead of SIGTERM and SIGINT. */
  signal?: AbortSignal | undefined;
}

function isName(name: unknown): boolean {
  return typeof name === 'string' && Buffer.byteLength(name) <= 255;
}

async function consumeUntil<Tx>(
  signal: AbortSignal, url: string, queue: string, handler: Handler<Tx, Delivery<Buffer>>,
  options: ConsumeOptions<Tx>,
): Promise<void> {
  const { consumer = queue, exchange = '', toMessage = defaultMessage } = options;
  const pool = options.database ? undefined : await createPool(options.slots ?? DEFAULT_SLOTS);
  const publisher = new Publisher(url, exchange);
  const runner = new Runner(options.database ?? fromPool(pool as Pool) as Adapter<Tx>, consumer,
    handler, options);
  runner.setDefaultPublisher((message) => publisher.publish(message));
  const subscription = new Subscription(runner, url, queue, toMessage);
  const stop = () => void subscription.stop();
  signal.addEventListener('abort', stop);
  try {
    if (!signal.aborted) await subscription.run();
  } finally {
    signal.removeEventListener('abort', stop);
    await subscription.stop();
    await publisher.close();
    void pool?.end();
  }
}

/**
 * Gives each message of an existing queue to the handler, through a Runner, until SIGTERM or
 * SIGINT. It outlasts outages of the broker and the database. What the handler sends is published
 * with the destination as the routing key, unless there is a publish option.
 */
export async function consume<Tx = PoolClient>(
  url: string, queue: string, handler: Handler<Tx, Delivery<Buffer>>,
  options: ConsumeOptions<Tx> = {},
): Promise<void> {
  // The message must not quote the URL, which has a password.
  if (!URL.canParse(url) || !/^amqps?:/.test(url)) {
    throw new UsageError('the URL must be valid, and begin with amqp:// or amqps://');
  }
  if (!queue || !isName(queue) || !isName(options.exchange ?? '')) {
    throw new UsageError('queue must have 1 to 255 bytes, and exchange at most 255');
  }
  if (options.toMessage !== undefined) requireFunction('toMessage', options.toMessage);
  const run = (signal: AbortSignal) => consumeUntil(signal, url, queue, handler, options);
  await (options.signal ? run(options.signal) : untilSignalled(run));
}
