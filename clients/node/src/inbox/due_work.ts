// An Inbox's retries and sweeps. Each call borrows the runner's retry loop or dispatcher, and
// leaves nothing running.

import type { Installation } from '../database/installation.js';
import { Service } from '../hosting/service.js';
import { DatabaseUnavailable, UsageError } from '../messages/errors.js';
import { Destinations } from '../outbox/destinations.js';
import { Dispatcher } from '../outbox/dispatcher.js';
import { assemble } from '../runner/parts.js';
import type { Handler, Letter } from '../types.js';
import type { InboxDatabase } from './inbox_database.js';

/** The longest that a timer takes. An Inbox leaves time limits to its program. */
const NO_LIMIT_MS = 2 ** 31 - 1;
/** A try may outlast it, because its claim locks the letter. */
const LEASE_MS = 60_000;
const RENEWAL_POLL_MS = 1000;

async function withService<Tx, T>(
  db: InboxDatabase<Tx>, job: (service: Service<Tx>, installation: Installation) => Promise<T>,
): Promise<T> {
  const installation = await db.locate();
  const { fingerprint, logger, publishTimeoutMs, options } = db;
  const service = new Service(db.adapter, db.consumer, {
    fingerprint, logger, publishTimeoutMs, publish: options.publish?.bind(options), observe: options.observe?.bind(options),
    schema: installation.schema, timeLimitMs: NO_LIMIT_MS, graceMs: publishTimeoutMs,
  }, { slots: 1, connections: 1 });
  service.deadlines.noteStart();
  try {
    return await job(service, installation);
  } finally {
    await service.stop();
  }
}

export function retryDue<Tx>(
  db: InboxDatabase<Tx>, handler: Handler<Tx, Letter>,
  { limit = 100, onLetter }: { limit?: number; onLetter?: (id: string) => void },
): Promise<number> {
  return withService(db, async (service, installation) => {
    const { retryLoop } = assemble(
      service, installation, (tx, { id, body, headers }) => handler(tx, { id, body, headers } as Letter),
      { pass: { limit, leaseMs: LEASE_MS, onLetter } });
    await retryLoop.run();
    return retryLoop.processed;
  });
}

export async function sweep<Tx>(db: InboxDatabase<Tx>, olderThanMs = 60_000): Promise<number> {
  if (!db.options.publish) throw new UsageError('the inbox has no publish callback');
  return withService(db, async (service) => {
    const deadline = performance.now() + db.publishTimeoutMs;
    const errors: Error[] = [];
    function onFailure(error: Error): void {
      errors.push(error);
      // While the broker is away, each message could cost another timeout.
      if (error instanceof UsageError || performance.now() > deadline) void service.stop();
    }
    const dispatcher = new Dispatcher(
      service, new Destinations(service), { isRelay: false, olderThanMs, pollMs: RENEWAL_POLL_MS, sweep: { onFailure } });
    await service.shutdown.track(() => dispatcher.run());
    if (errors[0]) throw errors[0];
    if (dispatcher.polls.failure !== undefined) throw new DatabaseUnavailable(dispatcher.polls.failure);
    return service.outboxMetrics().publishing.succeeded;
  });
}
