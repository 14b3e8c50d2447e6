// Converts between AMQP's properties and a message's.

import type { ConsumeMessage, Options } from 'amqplib';
import type { Properties, Published } from '../types.js';

/** AMQP counts seconds, but many senders write milliseconds. This is the year 5138, or else 1973. */
const FIRST_IN_MILLISECONDS = 1e11;
const YEAR_10000 = Date.UTC(10_000, 0);
/** Passes the ordering key on, for the receiver's findKey. */
const ORDERING_HEADER = 'idem-ordering-key';
/** Before version 4.2, RabbitMQ delivers a mandatory message to such a name, and also returns it. */
const DIRECT_REPLY = 'amq.rabbitmq.reply-to.';

/** amqplib replaces invalid UTF-8 with U+FFFD, which could make two different ids equal. */
function text(value: unknown): string | null {
  return typeof value === 'string' && !value.includes('\ufffd') ? value : null;
}

function time(count: unknown): Date | null {
  if (typeof count !== 'number' || count === 0 || count >= YEAR_10000) return null;
  return new Date(count >= FIRST_IN_MILLISECONDS ? count : 1000 * count);
}

export function incomingProperties({ fields, properties }: ConsumeMessage): Partial<Properties> {
  return {
    routingKey: text(fields.routingKey),
    exchange: text(fields.exchange),
    type: text(properties.type),
    contentType: text(properties.contentType),
    correlationId: text(properties.correlationId),
    replyTo: text(properties.replyTo),
    timestamp: time(properties.timestamp),
  };
}

/** Even with the option off, the broker must return a message for it to be counted as dropped. */
function isMandatory(exchange: string, destination: string): boolean {
  return exchange !== '' || !destination.startsWith(DIRECT_REPLY);
}

export function publishOptions(exchange: string, { id, destination, headers, properties }: Published): Options.Publish {
  const { type, contentType, correlationId, replyTo, timestamp, orderingKey } = properties;
  return {
    messageId: id,
    headers: orderingKey === undefined ? headers : { ...headers, [ORDERING_HEADER]: orderingKey },
    persistent: true,
    mandatory: isMandatory(exchange, destination),
    ...type !== null && { type },
    ...contentType !== null && { contentType },
    ...correlationId !== null && { correlationId },
    ...replyTo !== null && { replyTo },
    ...timestamp && { timestamp: Math.floor(timestamp.getTime() / 1000) },
  };
}
