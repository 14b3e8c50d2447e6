// The driver of a snippet for Node.js, given what its ORM does differently.
'use strict';

// begin() opens the ORM's transaction. Within one, the snippet gets joined(tx) in place of db. That is the open
// transaction where the page allows it. Elsewhere, only the inner lines take effect, as if a reader had pasted them.
module.exports = function serve({ db, snippet, begin, joined, sqlState, lostStates = ['P0002'], ...own }) {
  async function once(id, tx, block) {
    let working;
    try {
      await snippet(tx ? joined(tx) : db, id, process.argv[2], (inner) => (working = block(inner)));
    } finally {
      await working?.catch(() => {}); // Knex reports a rollback while the work still reads its commands
    }
    return Boolean(working);
  }

  const lostClaim = { [Symbol.hasInstance]: (error) => lostStates.includes(sqlState(error)) };
  require('./remote')({ ...own, once, begin: (_, __, block) => begin(block) }, lostClaim).then(() => process.exit());
};
