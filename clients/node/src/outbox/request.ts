// Stores an outgoing message in the application's own transaction, as in a web request.
//
// A first statement finds the inbox, and lets the second tell whether both are in one transaction.
// It is left out if the connection is known to be in a transaction, and has found the inbox before.

import { INBOXES, type Installation, chooseInbox } from '../database/installation.js';
import { type KnownInboxes, knownInboxes } from '../database/known_inboxes.js';
import { prefixOf } from '../database/statements.js';
import { UsageError } from '../messages/errors.js';
import { bytesOf, isValidName } from '../messages/values.js';
import type { Adapter, Send } from '../types.js';
import { headersToStore } from './outgoing.js';

type Run = (text: string, ...values: unknown[]) => Promise<string | undefined>;
type Located = Installation & { xid: string };

const LOCATE = `SELECT *, pg_current_xact_id()::text AS xid FROM (${INBOXES}) inboxes`;

const NO_TRANSACTION =
  'send() needs an open transaction, so that the message commits with your changes';

/** Outside a transaction, each statement has another transaction id. */
const SAME_TRANSACTION = 'pg_current_xact_id()::text = $5::text';

function enqueue(prefix: string): string {
  return `SELECT ${prefix}idem_enqueue($1::text, $2::text, $3::bytea, $4::text::jsonb)::text AS id`;
}

async function sendToFound(
  run: Run, inboxes: Located[], schema: string | undefined, known: KnownInboxes | undefined,
): Promise<string> {
  const { xid, ...inbox } = chooseInbox(inboxes, schema);
  const prefix = prefixOf(inbox.schema);
  const id = await run(`${enqueue(prefix)} WHERE ${SAME_TRANSACTION}`, xid);
  if (id === undefined) throw new UsageError(NO_TRANSACTION);
  known?.set(schema, prefix);
  return id;
}

/** Makes an adapter's send(). openConnectionOf() returns one only if its next query is in a transaction. */
export function sendWith<Tx>(
  query: Adapter<Tx>['query'], openConnectionOf?: (tx: Tx) => object | undefined,
): Send<Tx> {
  return async (tx, sender, destination, body, options = {}) => {
    if (!isValidName(sender) || !isValidName(destination)) {
      throw new UsageError('sender and destination must have 1 to 1024 bytes, and no NUL');
    }
    // A handler's send() takes its headers in this place, and they must not get lost silently.
    if (Object.keys(options).some((name) => !['headers', 'properties', 'schema'].includes(name))) {
      throw new UsageError('the options of send() are headers, properties and schema');
    }
    if (options.properties?.idName != null) {
      throw new UsageError("the property idName needs an incoming message, so use it in a handler's message.send()");
    }
    const message = [
      sender, destination, bytesOf(body === undefined ? '' : body), headersToStore(destination, options)];
    const run: Run = async (text, ...values) =>
      ((await query(tx, text, [...message, ...values])).rows as { id: string }[])[0]?.id;

    const connection = openConnectionOf?.(tx);
    const known = connection && knownInboxes(connection);
    const prefix = known?.get(options.schema);
    if (known && prefix) {
      known.delete(options.schema); // in case it fails
      const id = await run(enqueue(prefix)) as string;
      known.set(options.schema, prefix);
      return id;
    }
    return sendToFound(run, (await query(tx, LOCATE, [[]])).rows as Located[], options.schema, known);
  };
}
