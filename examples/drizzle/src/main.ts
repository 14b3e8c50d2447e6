// A service on Drizzle that needs only the inbox's two calls, which are in inbox.ts. It reserves books for
// the orders in a queue (queue.ts), and cancels reservations for a signed webhook (webhook.ts).
// It works on all three forms of the inbox, and behind PgBouncer in transaction mode.
//
// Follow docs/start/production.md with the consumers inventory and cancellations, run ../tables.sql, and add your books to stock. Then:
//
//   npm install && npm run build
//   export DATABASE_URL=postgres://app@127.0.0.1/shop AMQP_URL=amqp://127.0.0.1 WEBHOOK_SECRET=whsec_...
//   npm start
//
// "npm test" commits its rows, so give it a database of its own. The service listens on HOST and PORT;
// put a proxy with TLS in front of it. It exits when it loses the broker, so run it under a supervisor.
import { removeOldRecords } from './inbox.js';
import { consumeOrders } from './queue.js';
import { createWebhook } from './webhook.js';

const { AMQP_URL, DATABASE_URL, WEBHOOK_SECRET = '', HOST = '127.0.0.1', PORT = '8080' } = process.env;
if (!AMQP_URL || !DATABASE_URL) throw new Error('set AMQP_URL and DATABASE_URL');

const webhook = createWebhook(WEBHOOK_SECRET);
await consumeOrders(AMQP_URL);
webhook.listen(Number(PORT), HOST);
void removeOldRecords();
