--
-- Different content under a known id.  Its NOTIFY is in the isolation tests.
--
CREATE EXTENSION idem_inbox;

CREATE VIEW quarantined AS
SELECT q.message_id, c.name AS consumer, q.fingerprint, q.known_fingerprint, q.deliveries,
	   q.first_at < q.last_at AS again, q.dismissed_at IS NOT NULL AS dismissed
FROM idem_quarantine q JOIN idem_consumer c USING (consumer_id)
ORDER BY q.message_id, c.name, q.fingerprint;

SELECT idem_claim('m-1', 'orders', '\x01');
SELECT idem_claim('m-1', 'orders', '\x01');
SELECT * FROM quarantined;
-- an answer, no error: the transaction goes on
BEGIN;
SELECT idem_claim('m-1', 'orders', '\x02');
SELECT idem_claim('m-2', 'orders', '\x02');
COMMIT;
SELECT * FROM quarantined;
SELECT idem_claim('m-2', 'orders', '\x02');
-- the record stays as it was
SELECT state, fingerprint FROM idem_status('m-1', 'orders');
SELECT idem_claim('m-1', 'orders', '\x01');

-- the tenth redelivery counts up and adds no row
CREATE TABLE redelivery AS SELECT n FROM generate_series(2, 10) n;
SELECT n, idem_claim('m-1', 'orders', '\x02') FROM redelivery;
SELECT * FROM quarantined;
-- also within one statement
SELECT n, idem_claim('m-2', 'orders', '\x05') FROM redelivery LIMIT 2;
SELECT * FROM quarantined WHERE message_id = 'm-2';
-- each content is one row, also if one is the beginning of the other
SELECT idem_claim('m-1', 'orders', '\x0100');
SELECT idem_claim('m-1', 'orders', decode(repeat('03', 64), 'hex'));
-- of each message, of each consumer
SELECT idem_claim('m-2', 'orders', '\x01');
SELECT idem_claim('m-1', 'billing', '\x02');
SELECT idem_claim('m-1', 'billing', '\x01');
SELECT message_id, consumer, left(fingerprint::text, 8) AS fingerprint, known_fingerprint, deliveries
FROM quarantined;
-- who delivered last, and when
SELECT delivered_to ->> 'role' = current_user AS role,
	   delivered_to ->> 'application_name' = current_setting('application_name') AS application_name,
	   last_at BETWEEN now() - interval '1 min' AND clock_timestamp() AS last_at
FROM idem_quarantine WHERE deliveries = 10;

-- rolled back with its transaction, or its savepoint
BEGIN;
SELECT idem_claim('m-1', 'orders', '\x04');
SELECT idem_claim('m-1', 'orders', '\x02');
ROLLBACK;
BEGIN;
SAVEPOINT s;
SELECT idem_claim('m-1', 'orders', '\x04');
ROLLBACK TO SAVEPOINT s;
SELECT idem_claim('m-1', 'orders', '\x02');
COMMIT;
SELECT fingerprint, deliveries FROM quarantined
WHERE message_id = 'm-1' AND consumer = 'orders' AND fingerprint IN ('\x02', '\x04');

--
-- Before any other outcome, for both kinds of claim
--
SELECT idem_begin('b-1', 'orders', '\x01', lease => '1 hour');
SELECT idem_begin('b-1', 'orders', '\x02'), idem_claim('b-1', 'orders', '\x02');
SELECT idem_begin('b-1', 'orders', '\x01'), idem_claim('b-1', 'orders', '\x01');
SELECT idem_begin('b-2', 'orders', '\x01');
SELECT idem_begin('b-2', 'orders', '\x02'), idem_claim('b-2', 'orders', '\x02');
SELECT idem_begin('b-2', 'orders', '\x01'), idem_claim('b-2', 'orders', '\x01');
SELECT idem_complete('b-2', 'orders');
SELECT idem_begin('b-2', 'orders', '\x02'), idem_claim('b-2', 'orders', '\x02');
SELECT idem_begin('b-2', 'orders', '\x01'), idem_claim('b-2', 'orders', '\x01');
SELECT message_id, fingerprint, deliveries FROM quarantined WHERE message_id IN ('b-1', 'b-2');
-- also with max_wait, and within one transaction
SELECT idem_claim('b-2', 'orders', '\x02', max_wait => '0');
BEGIN;
SELECT idem_claim('b-3', 'orders', '\x01');
SELECT idem_claim('b-3', 'orders', '\x02');
COMMIT;
-- and of a packed record
CALL test.pack();
SELECT idem_claim('b-3', 'orders', '\x02'), idem_claim('b-3', 'orders', '\x01');
SELECT message_id, fingerprint, deliveries FROM quarantined WHERE message_id IN ('b-2', 'b-3');

--
-- Without a fingerprint, the record's or the delivery's, there is no mismatch
--
SELECT idem_claim('n-1', 'orders');
SELECT idem_claim('n-1', 'orders', '\x01'), idem_begin('n-1', 'orders', '\x02');
SELECT idem_begin('n-2', 'orders');
SELECT idem_claim('n-2', 'orders', '\x01'), idem_begin('n-2', 'orders', '\x02');
SELECT idem_claim('n-3', 'orders', '\x01');
SELECT idem_claim('n-3', 'orders'), idem_begin('n-3', 'orders');
SELECT count(*) FROM quarantined WHERE message_id::text ~ '^n';
-- the record does not learn one either
SELECT idem_claim('n-1', 'orders', '\x02');
SELECT fingerprint IS NULL AS none FROM idem_status('n-1', 'orders');
-- once abandoned or forgotten, the id may have another content
SELECT idem_begin('n-4', 'orders', '\x01');
SELECT idem_abandon('n-4', 'orders');
SELECT idem_begin('n-4', 'orders', '\x02');
SELECT idem_forget('n-4', 'orders');
SELECT idem_begin('n-4', 'orders', '\x03');

-- the longest names, also where the notification has no room for them
SELECT idem_claim(repeat('m', 1024), repeat('c', 1024), '\x01'), idem_claim(repeat(chr(7), 1024), repeat(chr(7), 1024), '\x01');
SELECT idem_claim(repeat('m', 1024), repeat('c', 1024), '\x02'), idem_claim(repeat(chr(7), 1024), repeat(chr(7), 1024), '\x02');

-- as applications compute it
SELECT idem_claim('j-1', 'orders', idem_fingerprint('{"book": "Dune", "copies": 2}'::jsonb));
SELECT idem_claim('j-1', 'orders', idem_fingerprint('{"copies":2.0,"book":"Dune"}'::jsonb));
SELECT idem_claim('j-1', 'orders', idem_fingerprint('{"book": "Dune", "copies": 3}'::jsonb));

-- a LOG line each time
SET client_min_messages = log;
SELECT idem_claim('m-1', 'orders', '\x02');
SELECT idem_claim('m-1', 'orders', '\x01');
RESET client_min_messages;

--
-- A person dismisses it; delivered again, it is back
--
SELECT reason, message_id, deliveries FROM idem_attention WHERE message_id = 'b-3';
SELECT idem_settle(message_id, consumer, entry, 'dismiss') FROM idem_attention WHERE message_id = 'b-3';
SELECT count(*) FROM idem_attention WHERE message_id = 'b-3';
SELECT * FROM quarantined WHERE message_id = 'b-3';
SELECT idem_claim('b-3', 'orders', '\x02');
SELECT * FROM quarantined WHERE message_id = 'b-3';
SELECT reason, message_id, deliveries FROM idem_attention WHERE message_id = 'b-3';

--
-- What has been settled for twice the retention is deleted, and so are old
-- decisions
--
TRUNCATE idem_quarantine, idem_resolution;
SELECT idem_claim('m-1', 'orders', f) FROM (VALUES ('\x02'::bytea), ('\x03'), ('\x04')) v (f);
SELECT count(idem_settle(message_id, consumer, entry, 'dismiss')) FROM idem_attention WHERE message_id = 'm-1';
SELECT idem_settle('m-1', 'billing', 'letter', 'dismiss');
SHOW idem_inbox.retention;
CALL test.maintain('1 day');
UPDATE idem_quarantine SET first_at = first_at - interval '100 days';
UPDATE idem_quarantine SET dismissed_at = now() + interval '10 min' WHERE fingerprint <> '\x03' AND dismissed_at IS NOT NULL;
UPDATE idem_quarantine SET dismissed_at = now() - interval '10 min' WHERE fingerprint = '\x03';
UPDATE idem_resolution SET resolved_at = resolved_at + interval '2 days' WHERE consumer = 'orders';
UPDATE idem_resolution SET resolved_at = now() - interval '10 min' WHERE consumer = 'billing';
SELECT count(*) FROM idem_quarantine;
SELECT count(*) FROM idem_resolution;
CALL test.maintain('28 days');
SELECT fingerprint FROM quarantined;
SELECT DISTINCT consumer FROM idem_resolution;

--
-- Not for PUBLIC, nor for a consumer
--
CREATE ROLE regress_idem_registrar;
SELECT idem_register('orders', owner => 'regress_idem_registrar');
CREATE ROLE regress_idem_owner;
GRANT EXECUTE ON FUNCTION idem_claim TO regress_idem_owner;
SET ROLE regress_idem_owner;
SELECT idem_claim('m-1', 'other', '\x01');
SELECT idem_claim('m-1', 'other', '\x02');
SELECT idem_claim('m-1', 'orders', '\x03');
\echo :LAST_ERROR_SQLSTATE
SELECT * FROM idem_quarantine;
\echo :LAST_ERROR_SQLSTATE
RESET ROLE;
SELECT consumer, deliveries FROM quarantined;

-- errors
SELECT idem_claim('m-1', 'orders', '');
\echo :LAST_ERROR_SQLSTATE
SELECT idem_begin('m-1', 'orders', decode(repeat('00', 65), 'hex'));
\echo :LAST_ERROR_SQLSTATE

DROP VIEW quarantined;
DROP TABLE redelivery;
DROP EXTENSION idem_inbox;
DROP ROLE regress_idem_owner, regress_idem_registrar;
