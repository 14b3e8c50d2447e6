// Converts between AMQP's properties and a message's.

import type { ConsumeMessage, Options } from 'amqplib';
import type { Properties, Published } from '../types.js';

/** AMQP counts seconds, but many senders write milliseconds. This is the year 5138, or else 1973. */
const FIRST_IN_MILLISECONDS = 1e11;
const YEAR_10000 = Date.UTC(10_000, 0);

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

export function publishOptions({ id, headers, properties }: Published): Options.Publish {
  const { type, contentType, correlationId, replyTo, timestamp } = properties;
  return {
    messageId: id,
    headers,
    persistent: true,
    mandatory: true,
    ...type !== null && { type },
    ...contentType !== null && { contentType },
    ...correlationId !== null && { correlationId },
    ...replyTo !== null && { replyTo },
    ...timestamp && { timestamp: Math.floor(timestamp.getTime() / 1000) },
  };
}
