// Reserves books for the messages in RabbitMQ's queue "orders".
import { setTimeout as sleep } from 'node:timers/promises';
import { connect, type Channel, type ConsumeMessage } from 'amqplib';
import { deliver } from './inbox.js';
import { parseOrder, reserve } from './orders.js';

/** Fewer than the pool's ten connections, so that some remain for the webhook. */
const PREFETCH = 5;

export async function consumeOrders(url: string): Promise<void> {
  const connection = await connect(url);
  connection.on('error', console.error);
  const channel = await connection.createChannel();
  channel.on('error', console.error).on('close', exit);

  // A message that is malformed or fails for about ten minutes goes to "orders.dead", instead of being dropped.
  await channel.assertQueue('orders.dead', { arguments: { 'x-queue-type': 'quorum' } });
  await channel.assertQueue('orders', {
    arguments: {
      'x-queue-type': 'quorum',
      'x-delivery-limit': 20,
      'x-dead-letter-exchange': '',
      'x-dead-letter-routing-key': 'orders.dead',
      'x-dead-letter-strategy': 'at-least-once',
      'x-overflow': 'reject-publish', // which that strategy requires
    },
  });
  await channel.prefetch(PREFETCH);
  await channel.consume('orders', (delivery) => (delivery ? void handle(channel, delivery) : exit()));
}

/** The broker redelivers what is unacknowledged, once your supervisor has restarted the service. */
function exit(): never {
  console.error('the broker has closed the channel or cancelled the consumer');
  process.exit(1);
}

async function handle(channel: Channel, delivery: ConsumeMessage): Promise<void> {
  const id: string | undefined = delivery.properties.messageId;
  const body = delivery.content.toString();
  const order = parseOrder(body);
  // amqplib replaces an id's invalid bytes, which makes different ids equal.
  if (!id || id.includes('\ufffd') || !order) {
    console.error('message %s is malformed', id);
    return channel.reject(delivery, false);
  }

  try {
    await deliver({ id, consumer: 'inventory', body }, (tx) => reserve(tx, order));
  } catch (error) {
    console.error('message %s has failed:', id, error);
    const failures = Number(delivery.properties.headers?.['x-delivery-count'] ?? 0);
    await sleep(Math.min(100 * 2 ** failures, 60_000));
    return channel.reject(delivery, true); // from RabbitMQ 4.3, nack() does not count toward the limit
  }
  channel.ack(delivery);
}
