// The driver of a snippet for Node.js, given what its ORM does differently.
'use strict';

// begin() opens the ORM's transaction. Within one, the snippet gets joined(tx) in place of db, so only its inner lines take effect.
module.exports = function serve({ db, snippet, begin, joined, sqlState, ...own }) {
  async function once(id, tx, block) {
    let working;
    try {
      await snippet(tx ? joined(tx) : db, id, process.argv[2], (inner) => (working = block(inner)));
    } finally {
      await working?.catch(() => {}); // Knex reports a rollback while the work still reads its commands
    }
    return Boolean(working);
  }

  const lostClaim = { [Symbol.hasInstance]: (error) => sqlState(error) === 'P0002' };
  require('./remote')({ ...own, once, begin: (_, __, block) => begin(block) }, lostClaim).then(() => process.exit());
};
