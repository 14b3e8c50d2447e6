// A folder or top-level module of the package imports only from those before it, even for types.
'use strict';

const assert = require('node:assert/strict');
const { readFileSync, readdirSync } = require('node:fs');
const { dirname, join, sep } = require('node:path');
const { test } = require('node:test');

const SOURCES = join(__dirname, '../src');
const LAYERS = [
  'types', 'timers', 'messages', 'order', 'database', 'destinations', 'hosting', 'effects', 'outbox', 'runner',
  'inbox', 'pg', 'drizzle', 'kysely', 'prisma', 'pglite', 'sources', 'rabbitmq', 'index',
];

const layerOf = (path) => path.split(sep)[0].replace(/\..*/, '');

test('imports run one way', () => {
  const files = readdirSync(SOURCES, { recursive: true }).filter((path) => /\.m?ts$/.test(path));
  assert.deepEqual(new Set(files.map(layerOf)), new Set(LAYERS));
  for (const file of files) {
    const later = LAYERS.slice(LAYERS.indexOf(layerOf(file)) + 1);
    const imported = [...readFileSync(join(SOURCES, file), 'utf8').matchAll(/'(\.\.?\/[^']+\.js)'/g)]
      .map(([, path]) => join(dirname(file), path));
    assert.deepEqual(imported.filter((path) => later.includes(layerOf(path))), [], file);
  }
});
