// The application's own work. Each function writes only through its transaction.
import { eq, sql } from 'drizzle-orm';
import type { Transaction } from './database.js';
import { stock } from './schema.js';

export interface Order {
  title: string;
  quantity: number;
}

/** Returns null unless the body is like {"title": "Dune", "quantity": 2}. */
export function parseOrder(body: string): Order | null {
  try {
    const { title, quantity } = JSON.parse(body);
    return typeof title === 'string' && Number.isSafeInteger(quantity) && quantity > 0 ? { title, quantity } : null;
  } catch {
    return null;
  }
}

export const reserve = (tx: Transaction, order: Order) => addToReserved(tx, order.title, order.quantity);
export const cancel = (tx: Transaction, order: Order) => addToReserved(tx, order.title, -order.quantity);

async function addToReserved(tx: Transaction, title: string, quantity: number): Promise<void> {
  const { rowCount } = await tx.update(stock)
    .set({ reserved: sql`${stock.reserved} + ${quantity}` }).where(eq(stock.title, title));
  if (!rowCount) throw new Error(`there is no book ${title}`);
}
