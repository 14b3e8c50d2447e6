// ES modules get the CommonJS build, so that instanceof works in a program that loads both.
export * from './index.js';
