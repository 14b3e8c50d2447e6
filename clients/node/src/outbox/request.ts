// Stores an outgoing message in the application's own transaction, as in a web request.

import { randomUUID } from 'node:crypto';
import { INBOXES, type Installation, chooseInbox } from '../database/installation.js';
import { prefixOf } from '../database/statements.js';
import { UsageError } from '../messages/errors.js';
import { bytesOf, isValidName } from '../messages/values.js';
import type { Adapter, Send } from '../types.js';
import { headersToStore } from './outgoing.js';

const LOCATE = `SELECT *, pg_current_xact_id()::text AS xid FROM (${INBOXES}) inboxes`;

const NO_TRANSACTION =
  'send() needs an open transaction, so that the message commits with your changes';

/**
 * Claims a fresh id, sends under it, and completes that claim alone. Outside a transaction, each
 * statement has another transaction id, so this one does nothing and returns no row.
 */
function claimAndSend(prefix: string): string {
  return `WITH claim AS MATERIALIZED (
      SELECT ${prefix}idem_claim($1::text, $2::text) WHERE pg_current_xact_id()::text = $6::text
    ), sent AS MATERIALIZED (
      SELECT ${prefix}idem_send($3::text, $4::bytea, $5::text::jsonb, $1::text, $2::text) AS id
      FROM claim
    )
    SELECT id::text, ${prefix}idem_complete($1::text, $2::text) FROM sent`;
}

/** Makes an adapter's send(). */
export function sendWith<Tx>(query: Adapter<Tx>['query']): Send<Tx> {
  return async (tx, sender, destination, body, options = {}) => {
    if (!isValidName(sender) || !isValidName(destination)) {
      throw new UsageError('sender and destination must have 1 to 1024 bytes, and no NUL');
    }
    // A handler's send() takes its headers in this place, and they must not get lost silently.
    if (Object.keys(options).some((name) => !['headers', 'properties', 'schema'].includes(name))) {
      throw new UsageError('the options of send() are headers, properties and schema');
    }
    const message = [destination, bytesOf(body === undefined ? '' : body), headersToStore(destination, options)];
    const inboxes = (await query(tx, LOCATE, [])).rows as (Installation & { xid: string })[];
    const { schema, xid } = chooseInbox(inboxes, options.schema);
    const { rows } = await query(tx, claimAndSend(prefixOf(schema)), [randomUUID(), sender, ...message, xid]);
    const [sent] = rows as { id: string }[];
    if (!sent) throw new UsageError(NO_TRANSACTION);
    return sent.id;
  };
}
