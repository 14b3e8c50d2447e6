// A Prisma client with one model. "prisma generate" would need a 230 MB tool that downloads
// programs, so this configures the same runtime directly.
'use strict';

const { PrismaPg } = require('@prisma/adapter-pg');
const { getPrismaClient } = require('@prisma/client/runtime/client');

const COMPILER = '@prisma/client/runtime/query_compiler_fast_bg.postgresql';
const PrismaClient = getPrismaClient({
  previewFeatures: [],
  clientVersion: require('@prisma/client/package.json').version,
  activeProvider: 'postgresql',
  inlineSchema: 'datasource db {\n provider = "postgresql"\n}\nmodel effect {\n body String @id\n}\n',
  runtimeDataModel: {
    models: { effect: { fields: [{ name: 'body', kind: 'scalar', type: 'String' }] } }, enums: {}, types: {},
  },
  parameterizationSchema: { strings: [], graph: 'AAAA' }, // empty; it only serves the plan cache
  compilerWasm: {
    importName: './query_compiler_fast_bg.js',
    getRuntime: async () => require(`${COMPILER}.js`),
    getQueryCompilerWasmModule: () => WebAssembly.compile(
      Buffer.from(require(`${COMPILER}.wasm-base64.js`).wasm, 'base64')),
  },
});

exports.PrismaClient = PrismaClient;
exports.newPrisma = (pool) => new PrismaClient({ adapter: new PrismaPg(pool) });
