import type { PGlite } from '@electric-sql/pglite';
import { createTestDatabase as createCommonJsDatabase } from './pglite.js';

export * from './pglite.js';

// PGlite declares its class once for each of its two builds, and TypeScript takes them for different types.

/** Returns an in-memory database with the inbox. Between tests, run SELECT idem_reset(). */
export const createTestDatabase = createCommonJsDatabase as () => Promise<unknown> as () => Promise<PGlite>;
