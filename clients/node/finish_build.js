// Runs after the compiler.
'use strict';

const { copyFileSync, readFileSync, writeFileSync } = require('node:fs');

// install() takes the portable edition from a module, because a bundler follows require() and leaves
// other files behind. The files themselves are for migration tools.
const sql = {};
for (const [part, folder, name] of [['prelude', 'clients', 'prelude.sql'], ['script', 'portable', 'idem_inbox.sql']]) {
  copyFileSync(`../../${folder}/${name}`, `dist/${name}`);
  sql[part] = readFileSync(`dist/${name}`, 'utf8');
}
writeFileSync('dist/database/portable_sql.js', `module.exports = ${JSON.stringify(sql)};\n`);

// Users' compilers before TypeScript 5 cannot read "export type *".
writeFileSync('dist/index.d.mts', "export * from './index.js';\n");
