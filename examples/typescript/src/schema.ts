import { bigint, pgTable, text } from 'drizzle-orm/pg-core';

// An invoice can be paid in parts, so no constraint could tell a copy from a second payment.
export const payment = pgTable('payment', {
  id: bigint({ mode: 'number' }).primaryKey().generatedAlwaysAsIdentity(),
  invoice: text().notNull(),
  cents: bigint({ mode: 'number' }).notNull(),
});
