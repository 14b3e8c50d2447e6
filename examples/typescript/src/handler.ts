// Records a payment. The row, the event and the email commit together with the webhook's claim.
import { type Consumed, type Handler, InvalidMessage } from 'idem-inbox';
import type { Transaction } from './database.js';
import { payment } from './schema.js';

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null;
}

function parse(body: Buffer): unknown {
  try {
    return JSON.parse(body.toString());
  } catch {
    throw new InvalidMessage('the body is not JSON'); // parks the message, because no retry would help
  }
}

export const recordPayment: Handler<Transaction, Consumed<Buffer>> = async (tx, message) => {
  const event = parse(message.body);
  if (!isObject(event) || event.type !== 'invoice.paid') return;

  const { invoice, cents, email } = isObject(event.data) ? event.data : {};
  if (typeof invoice !== 'string' || typeof cents !== 'number' || typeof email !== 'string') {
    throw new InvalidMessage('a payment needs an invoice, cents and an email');
  }
  await tx.insert(payment).values({ invoice, cents });

  // A send that fails holds back the later ones. In this order, the event never waits for the email.
  await message.send('payments', JSON.stringify({ invoice, cents }), {}, { idName: 'paid' });
  await message.send('email', JSON.stringify({ to: email, subject: `Receipt for ${invoice}` }), {},
    { idName: 'receipt' });
};
