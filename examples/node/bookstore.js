// The application's part of the consumers in this directory. Replace it with your own.
'use strict';

/**
 * Returns the handler, which writes through the transaction that it is given.
 * @param {string} consumer
 * @returns {import('idem-inbox').Handler<import('pg').PoolClient, import('idem-inbox').Message>}
 */
exports.reserve = (consumer) => (tx, message) => tx.query(
  `INSERT INTO reservation
   SELECT $1, (d->>'order_id')::int, d->>'title', (d->>'copies')::int
   FROM (SELECT convert_from($2, 'UTF8')::jsonb->'data') AS message (d)`,
  [consumer, message.body]);
