export * from './kysely.js';
