// Runs the service until SIGTERM or SIGINT.
import { Runner } from 'idem-inbox';
import { fromDrizzle } from 'idem-inbox/drizzle';
import { relay } from 'idem-inbox/rabbitmq';
import { db, pool } from './database.js';
import { emailEffect } from './email.js';
import { recordPayment } from './handler.js';
import { createServer } from './server.js';
import { setting } from './settings.js';
import { keyOf } from './signature.js';

const runner = new Runner(fromDrizzle(db), 'webhooks', recordPayment, {
  effects: { email: emailEffect(setting('EMAIL_URL'), setting('EMAIL_TOKEN')) },
  maintain: true,
});
const server = createServer(runner, keyOf(setting('WEBHOOK_SECRET')));

// Requests finish first, and then handlers and emails.
const stopping = new AbortController();
for (const signal of ['SIGTERM', 'SIGINT']) {
  process.once(signal, () => server.close(() => stopping.abort()));
}

// relay() starts and stops the runner, and publishes what its handler sends. It waits out outages.
await Promise.all([
  relay(setting('AMQP_URL'), runner, { signal: stopping.signal }),
  server.listen({ host: process.env.HOST ?? '127.0.0.1', port: Number(process.env.PORT ?? 8080) }),
]);
await pool.end();
