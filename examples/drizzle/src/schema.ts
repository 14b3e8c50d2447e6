import { integer, pgTable, primaryKey, text } from 'drizzle-orm/pg-core';

export const stock = pgTable('stock', {
  title: text('title').primaryKey(),
  reserved: integer('reserved').notNull(),
});

export const lostMessage = pgTable('lost_message', {
  messageId: text('message_id').notNull(),
  consumer: text('consumer').notNull(),
  body: text('body').notNull(),
}, (table) => [primaryKey({ columns: [table.messageId, table.consumer] })]);
