// Notices two handlers in this process that share a consumer, and so run each other's retries.

import type { Installation } from '../database/installation.js';
import { LogEvent } from '../messages/events.js';
import type { Service } from './service.js';

const running = new Set<{ consumer: string; handler: unknown }>();

export function checkForRivals<Tx>(service: Service<Tx>, inbox: Installation, handler: unknown): void {
  const consumer = [inbox.database, inbox.schema, service.consumer].join('\0');
  if ([...running].some((other) => other.consumer === consumer && other.handler !== handler)) {
    service.log.write(LogEvent.RivalHandlers);
  }
  const entry = { consumer, handler };
  running.add(entry);
  service.shutdown.signal.addEventListener('abort', () => { running.delete(entry); });
}
