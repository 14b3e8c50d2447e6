// A receiver of Stripe's webhooks for a host that freezes between requests. docs/packages/webhooks.md
// has its migration, and explains its options. Install express 5 and pg, and run:
//
//   WEBHOOK_SECRET=whsec_... CRON_SECRET=... PGHOST=... node stripe_webhook.mjs
//
// Have the host's cron request /cron with "Authorization: Bearer" and CRON_SECRET. Express answers an
// exception with 500. A message's body can be null, so in TypeScript, parse message.body!.toString().
import { createHmac, timingSafeEqual } from 'node:crypto';
import express from 'express';
import { Runner } from 'idem-inbox';
import { fromPool } from 'idem-inbox/pg';
import pg from 'pg';

const { WEBHOOK_SECRET, CRON_SECRET, PORT = 8080 } = process.env;
if (!WEBHOOK_SECRET || !CRON_SECRET) throw new Error('set WEBHOOK_SECRET and CRON_SECRET');

async function recordPayment(tx, message) {
  const event = JSON.parse(message.body);
  if (event.type !== 'invoice.paid') return;
  await tx.query('INSERT INTO payment VALUES ($1) ON CONFLICT DO NOTHING', [event.data.object.id]);
}

const pool = new pg.Pool();
const runner = new Runner(fromPool(pool), 'webhooks', recordPayment,
  { fingerprint: 'none', polling: false, maintain: true, timeLimitMs: 5000, publishTimeoutMs: 5000 });

function isSame(given, expected) {
  const [left, right] = [Buffer.from(given), Buffer.from(expected)];
  return left.length === right.length && timingSafeEqual(left, right);
}

function isSigned(header, body) {  // the header is t=SECONDS,v1=HEX, possibly with more than one v1
  const fields = header.split(',');
  const seconds = fields.find((field) => field.startsWith('t='))?.slice(2);
  const digest = createHmac('sha256', WEBHOOK_SECRET).update(`${seconds}.`).update(body).digest('hex');
  return Math.abs(Date.now() / 1000 - seconds) <= 300 && fields.some((field) => isSame(field, `v1=${digest}`));
}

const app = express();

app.post('/webhook', express.raw({ type: () => true, limit: '1mb' }), async (request, response) => {
  const { body = '' } = request;
  if (!isSigned(request.get('Stripe-Signature') ?? '', body)) return response.sendStatus(401);
  await runner.handle({ id: JSON.parse(body).id, body });
  response.sendStatus(204);
});

app.get('/cron', async (request, response) => {
  if (!isSame(request.get('Authorization') ?? '', `Bearer ${CRON_SECRET}`)) return response.sendStatus(401);
  response.json({ done: await runner.runDue(20_000) });
});

app.listen(PORT, process.env.HOST);
