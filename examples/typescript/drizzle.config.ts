import { defineConfig } from 'drizzle-kit';

export default defineConfig({
  dialect: 'postgresql',
  schema: './src/schema.ts',
  schemaFilter: ['public'], // or "drizzle-kit push" can drop the inbox's tables
});
