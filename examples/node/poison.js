// Decides when a failing message is dead-lettered. Copy it with the consumer.
//
// Attempts are counted here because idem_failures() only counts rolled-back
// claims: a message that cannot be decoded or fingerprinted is never claimed.
'use strict';

const { isUtf8 } = require('node:buffer');
const { setTimeout: sleep } = require('node:timers/promises');
const { DatabaseError } = require('pg');

const ATTEMPTS = 3;
const PAUSE = 200; // milliseconds, multiplied by the number of failures

// SQLSTATEs. Remove 23 if a message may arrive before one it refers to.
const INVALID = /^(22|23|54|ID005)/;
// The server, the schema or another transaction is at fault, not the message.
const OUTAGE = /^(08|0A|25006|26|3F|40|42|53|55|57P|58|XX)/;

/** The message cannot be processed and must be dead-lettered. */
class PoisonError extends Error {}

/**
 * Broker clients decode invalid UTF-8 to U+FFFD, which could make two ids equal.
 * @param {string | undefined} id
 * @returns {boolean}
 */
function isValidId(id) {
  return Boolean(id) && !id.includes('\0') && !id.includes('\ufffd') && Buffer.byteLength(id) <= 1024;
}

/**
 * Calls work until it succeeds, or throws PoisonError. An outage is thrown
 * unchanged. The caller must exit on the pg client's 'error' event, which is
 * how a lost connection is reported.
 * @template T
 * @param {(id: string, body: string) => Promise<T>} work
 * @param {string | undefined} id
 * @param {Uint8Array} body
 * @returns {Promise<T>}
 */
async function retry(work, id, body) {
  if (!isValidId(id)) throw new PoisonError('the id is missing or invalid');
  if (!isUtf8(body)) throw new PoisonError('the body is not UTF-8');
  for (let attempt = 1; ; attempt++) {
    try {
      return await work(id, Buffer.from(body).toString());
    } catch (error) {
      const state = error instanceof DatabaseError ? error.code : '';
      if (OUTAGE.test(state) || error.syscall) throw error;
      if (INVALID.test(state) || attempt === ATTEMPTS) {
        throw new PoisonError(error.message, { cause: error });
      }
    }
    await sleep(PAUSE * attempt);
  }
}

module.exports = { PoisonError, isValidId, retry };
