// Tenants that share tables with row security. docs/packages/tenants.md has the tables, and explains
// the prefixes. Import this module outside any request, because the retries run in the context that
// calls start(). A web server then calls this, or receive() with the same argument:
//
//   await runner.handle({ id, body, headers: { tenant } });
import { InvalidMessage, Runner } from 'idem-inbox';
import { fromPool } from 'idem-inbox/pg';
import pg from 'pg';

function tenantOf({ headers }) {
  const tenant = headers?.tenant;
  if (typeof tenant === 'string' && /^[a-z0-9_]{1,40}$/.test(tenant)) return tenant;
  throw new InvalidMessage('the message has no valid tenant');
}

// A missing id or message key stays missing.
const prefixed = (message, name) => name && `${tenantOf(message)}/${name}`;

async function bill(tx, message) {
  const tenant = tenantOf(message);
  await tx.query("SELECT set_config('app.tenant', $1, true)", [tenant]);
  await tx.query('INSERT INTO invoice (item) VALUES ($1)', [message.body.toString()]);
  await message.send('charge', message.body, { tenant }, { idName: `${tenant}/charge` });
}

async function charge(payment) {  // an effect, which would call your payment provider
  console.log(`charged ${tenantOf(payment)} ${payment.body} ${payment.idempotencyKey}`);
}

const pool = new pg.Pool();
export const runner = new Runner(fromPool(pool), 'billing', bill, {
  findId: (message) => prefixed(message, message.id),
  findKey: (message) => prefixed(message, message.key),
  effects: { charge },
  maintain: true,
});
await runner.start();
