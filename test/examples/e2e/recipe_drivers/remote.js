// The loop of a driver in JavaScript. README.md has its commands.
'use strict';

const lines = require('node:readline').createInterface({ input: process.stdin })[Symbol.asyncIterator]();

// What a parser makes of a large number, and of a field that is absent.
const ODD_IDS = new Map([['rounded', 2 ** 63], ['missing', undefined]]);

const answer = console.log;
console.log = console.error; // a library's notices are no answers

// Each command gets its argument, the current block's handle, and a function for a new block.
module.exports = function serve(own, LostClaim) {
  let kept;
  const commands = {
    ...own,
    keep: async (_, handle) => { kept = handle; },
    late: async (text) => own.sql(text, kept),
  };

  async function run(handle) {
    for (let line = await lines.next(); !line.done; line = await lines.next()) {
      const [, last, verb, argument] = /^(last )?(\S+) ?(.*)/.exec(line.value);
      if (last) {
        await commands[verb](argument, handle, block);
        return;
      }
      if (verb === 'stray') failAfter(Number(argument), handle).catch(console.error);
      if (verb === 'return' || verb === 'stray') return;
      if (verb === 'fail') throw new Error('the work fails');
      answer(await commands[verb](ODD_IDS.has(argument) ? ODD_IDS.get(argument) : argument, handle, block).then((result) => {
        if (verb === 'once') console.error('returned', result);
        return 'ok';
      }, (error) => {
        console.error(error);
        return error instanceof LostClaim ? 'lost' : 'error';
      }));
    }
  }

  async function failAfter(queries, handle) {
    for (let left = queries; left >= 0; left--) await commands.sql(`SELECT 1 / ${left}`, handle);
  }

  function block(handle) {
    answer('inside');
    return run(handle);
  }

  return run();
};
