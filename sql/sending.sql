--
-- Outgoing messages commit with their claim: idem_send(), idem_unsent_ready(), idem_sent()
--
CREATE EXTENSION idem_inbox;
SELECT idem_register('stock'), idem_register('mail');
CREATE VIEW stored AS
SELECT c.name, o.message_id, o.destination
FROM idem_outbox o JOIN idem_consumer c USING (consumer_id) ORDER BY o.stored_at;
CREATE FUNCTION sweep() RETURNS int LANGUAGE sql
	AS 'SELECT idem_sent(ARRAY(SELECT id FROM idem_outbox))';

-- claim, send, commit; nothing may be published before the commit
BEGIN;
SELECT idem_claim('m-1', 'stock');
SELECT idem_send('reserved', 'one', '{"type": "Reserved"}') AS first \gset
SELECT idem_complete();
SELECT count(idem_send('audit', '')) AS sent;
SELECT count(*) FROM idem_unsent_ready('m-1', 'stock');
COMMIT;
-- a redelivery finds them, under the same ids, and cannot add any
BEGIN;
SELECT idem_claim('m-1', 'stock');
SELECT id = :'first' AS is_first, substr(id::text, 15, 1) AS version, destination, body, headers, message_id,
	   stored_at <= clock_timestamp() AS stored_at
FROM idem_unsent_ready('m-1', 'stock');
SELECT idem_send('reserved', 'again', NULL, 'm-1', 'stock');
ROLLBACK;
SELECT count(*) FROM idem_unsent_ready('m-1', 'mail');
SELECT count(*) FROM idem_unsent_ready('m-1', 'unknown');
SELECT idem_sent(ARRAY[:'first', :'first', gen_random_uuid()]), idem_sent(ARRAY[:'first'::uuid]), idem_sent('{}');
TABLE stored;
SELECT sweep();

-- the order is that of the calls, however fast they come
BEGIN;
SELECT idem_claim(7, 'stock');
SELECT count(idem_send(i::text, '', NULL, 7, 'stock')) FROM generate_series(1, 500) i;
COMMIT;
SELECT count(*) FILTER (WHERE destination = ordinality::text) FROM idem_unsent_ready('7', 'stock') WITH ORDINALITY;
SELECT sweep();

-- no claim
SELECT idem_send('a', '');
SELECT idem_send('a', '', NULL, 'm-1', 'unknown');
SELECT idem_import('imported', 'stock'), idem_send('a', '', NULL, 'imported', 'stock');
SELECT idem_claim('gone', 'stock'), idem_release('gone', 'stock'), idem_send('a', '');
SELECT idem_claim('gone', 'stock'), idem_forget('gone', 'stock'), idem_send('a', '');
SELECT idem_claim('here', 'stock'), idem_send('a', '', NULL, 'other');
SELECT idem_claim('here', 'stock'), idem_send('a', '', consumer => 'mail');

-- choosing among several claims
BEGIN;
SELECT idem_claim('m-2', 'stock'), idem_claim('m-3', 'stock'), idem_claim('m-2', 'mail');
SAVEPOINT s;
SELECT idem_send('a', '');
ROLLBACK TO s;
SELECT idem_send('a', '', NULL, 'm-2');
ROLLBACK TO s;
SELECT idem_send('a', '', consumer => 'stock');
ROLLBACK TO s;
SELECT count(idem_send('by id', '', message_id => 'm-3'));
SELECT count(idem_send('by consumer', '', consumer => 'mail'));
SELECT count(idem_send('by both', '', NULL, 'm-2', 'stock'));
COMMIT;
TABLE stored;
SELECT sweep();
BEGIN;
SELECT idem_claim('twice', 'stock'), idem_forget('twice', 'stock'), idem_claim('twice', 'stock');
SELECT count(idem_send('one claim', ''));
ROLLBACK;

-- a rollback, a release and dead-lettering discard only that claim's messages
BEGIN;
SELECT count(*) FROM idem_claim_many('{kept,released,dead,restored}'::text[], 'stock');
SELECT count(idem_send('a', '', NULL, id, 'stock')) FROM unnest('{kept,released,dead,restored}'::text[]) id;
SAVEPOINT s;
SELECT count(idem_send('rolled back', '', NULL, 'kept', 'stock'));
SELECT idem_release('restored', 'stock');
ROLLBACK TO s;
SELECT count(idem_send('in a savepoint', '', NULL, 'released', 'stock'));
RELEASE s;
SELECT idem_release('released', 'stock'), idem_dead('dead', 'stock', 'poison');
SELECT count(idem_send('fault', '', NULL, 'dead', 'stock'));
COMMIT;
TABLE stored;
-- committed messages outlive their record, and a later claim's release
SELECT idem_dead('kept', 'stock', 'too late'), idem_forget('kept', 'stock');
BEGIN;
SELECT idem_claim('kept', 'stock');
SELECT count(idem_send('second run', ''));
SELECT idem_release('kept', 'stock');
COMMIT;
SELECT destination FROM idem_unsent_ready('kept', 'stock');
SELECT sweep(), idem_settle('dead', 'stock', 'letter', 'dismiss');

-- stream positions
BEGIN;
SELECT idem_claim_position('orders', 1, 'stock', after => -1);
SELECT count(idem_send('first', ''));
SELECT count(*) FROM idem_claim_positions('orders', '{1,2,3}', 'stock', after => -1);
SELECT count(idem_send('later', '', NULL, 'orders@' || i, 'stock')) FROM generate_series(2, 3) i;
SELECT idem_dead_position('orders', 2, 'stock', 'poison');
COMMIT;
TABLE stored;
SELECT destination FROM idem_unsent_ready('orders@3', 'stock');
SELECT idem_claim_position('orders', 4, 'stock'), idem_send('a', '', NULL, 'orders@3', 'stock');
SELECT sweep(), idem_settle('orders@2', 'stock', 'letter', 'dismiss');

-- an attempt sends in the transaction that completes it
SELECT (idem_begin('pay', 'stock')).outcome, idem_send('a', '');
SELECT (idem_begin('pay', 'stock')).outcome;
BEGIN;
SAVEPOINT s;
SELECT idem_complete('pay', 'stock', attempt => 1);
ROLLBACK TO s;
SELECT idem_send('a', '');
ROLLBACK TO s;
SELECT idem_complete('pay', 'stock', attempt => 1);
SELECT count(idem_send('paid', ''));
COMMIT;
SELECT idem_complete('pay', 'stock', attempt => 1), idem_send('a', '', NULL, 'pay', 'stock');
TABLE stored;
SELECT sweep();

-- a claim or an attempt that was given up is none to send under, whatever record the message has
SELECT (idem_begin('given up', 'stock')).outcome, idem_abandon('given up', 'stock'), idem_import('given up', 'stock'), idem_send('a', '');
SELECT idem_claim('given up', 'stock'), idem_release('given up', 'stock'), idem_import('given up', 'stock'), idem_send('a', '');
SELECT (idem_begin('given up', 'stock')).outcome, idem_abandon('given up', 'stock');
SELECT idem_claim('given up', 'stock'), idem_forget('given up', 'stock'), idem_send('a', '');
SELECT idem_claim('given up', 'stock'), idem_fail('given up', 'stock', 'no body', NULL, retry => false), idem_send('a', '');
SELECT idem_claim('no attempt', 'stock'), idem_fail('no attempt', 'stock', 'no body', NULL, retry => false), idem_send('a', '');

-- a committed message is returned to a transaction that has updated it, or has stored others
SELECT idem_claim('earlier', 'stock'), idem_send('earlier', '') AS earlier \gset
BEGIN;
UPDATE idem_outbox SET destination = destination;
SELECT destination FROM idem_unsent_ready('earlier', 'stock');
SELECT idem_claim('later', 'stock'), idem_send('later', '') IS NOT NULL AS sent;
SELECT destination FROM idem_unsent_ready('earlier', 'stock');
COMMIT;
-- the clock may have been ahead when it was stored
UPDATE idem_outbox SET stored_at = now() + interval '1 day' WHERE destination = 'earlier';
BEGIN;
SELECT idem_claim('latest', 'stock'), idem_send('latest', '') IS NOT NULL AS sent;
SELECT destination FROM idem_unsent_ready('earlier', 'stock');
ROLLBACK;
SELECT idem_sent(ARRAY(SELECT id FROM idem_outbox));

-- nobody owns the messages of a deleted consumer, whatever another one is called
BEGIN;
SELECT idem_register('(deleted)'), idem_register('gone'), idem_enqueue('gone', 'a', '') AS orphan \gset
DELETE FROM idem_consumer WHERE name = 'gone';
SELECT idem_sent(ARRAY[:'orphan'::uuid]);
ROLLBACK;

-- large batches
BEGIN;
SELECT count(*) FROM idem_claim_many(ARRAY(SELECT generate_series(1001, 2010)), 'mail');
SELECT count(idem_send('a', '', NULL, i, 'mail')) FROM generate_series(2009, 2010) i;
SELECT idem_release(2009, 'mail');
TABLE stored;
SELECT idem_send('a', '', NULL, 2009, 'mail');
ROLLBACK;
BEGIN;
SELECT count(idem_begin(i, 'mail')) FROM generate_series(1001, 2010) i;
SELECT count(idem_complete(i, 'mail')) FROM generate_series(1001, 2010) i;
SELECT count(idem_send('a', '', NULL, 2010, 'mail'));
SELECT idem_send('a', '');
ROLLBACK;

-- limits
BEGIN;
SELECT idem_claim('large', 'stock');
SELECT count(idem_send(repeat('d', 1024), convert_to(repeat('b', 16777216), 'UTF8'),
					   jsonb_build_object('h', repeat('h', 1000000))));
COMMIT;
SELECT length(destination), md5(body) = md5(repeat('b', 16777216)) AS body, length(headers ->> 'h')
FROM idem_unsent_ready('large', 'stock');
SELECT idem_claim('bad', 'stock'), idem_send('a', body || 'b'::bytea) FROM idem_outbox;
SELECT sweep();
SELECT idem_claim('bad', 'stock'), idem_send('a', '', jsonb_build_object('h', repeat('h', 1048576)));
SELECT idem_claim('bad', 'stock'), idem_send('a', '', '["a"]');
SELECT idem_claim('bad', 'stock'), idem_send(NULL, '');
SELECT idem_claim('bad', 'stock'), idem_send('', '');
SELECT idem_claim('bad', 'stock'), idem_send(repeat('d', 1025), '');
SELECT idem_claim('bad', 'stock'), idem_send('a', '', NULL, '');
SELECT idem_claim('bad', 'stock'), idem_send('a', '', NULL, 1.5);
SELECT idem_unsent_ready(NULL::text, 'stock');
SELECT idem_unsent_ready('m-1', NULL);
SELECT idem_sent(NULL);
SELECT idem_sent('{NULL}');
SELECT idem_sent(ARRAY[ARRAY[gen_random_uuid()]]);
SET default_transaction_read_only = on;
SELECT count(*) FROM idem_unsent_ready('m-1', 'stock');
SELECT idem_send('a', '');
SELECT idem_sent('{}');
RESET default_transaction_read_only;

-- old messages need attention, and can be dismissed
SELECT idem_claim('old', 'stock', '\x01'), idem_send('a', '') <> idem_send('b', '') AS sent;
SELECT idem_settle('old', 'stock', 'unsent', 'dismiss'), (SELECT count(*) FROM idem_attention);
SELECT idem_age('2 hours');
SELECT reason, message_id, consumer, age > '2 hours' AS age, resolve FROM idem_attention;

-- only the consumer's owner reads, deletes and sends
\set VERBOSITY terse
CREATE ROLE regress_idem_sender;
GRANT EXECUTE ON FUNCTION idem_send, idem_unsent_ready, idem_sent TO regress_idem_sender;
SELECT array_agg(id) AS ids FROM idem_outbox \gset
BEGIN;
SELECT idem_claim('theirs', 'stock');
SET LOCAL ROLE regress_idem_sender;
SELECT idem_send('a', '');
ROLLBACK;
SET ROLE regress_idem_sender;
SELECT idem_unsent_ready('old', 'stock');
SELECT idem_sent(:'ids');
SELECT count(*) FROM idem_outbox;
RESET ROLE;
SELECT idem_register('stock', owner => 'regress_idem_sender');
SET ROLE regress_idem_sender;
SELECT destination FROM idem_unsent_ready('old', 'stock');
RESET ROLE;
-- an operator can see what a dismissal would delete
SELECT idem_grant('regress_idem_sender', 'operator');
SET ROLE regress_idem_sender;
SELECT count(*) FROM idem_outbox;
RESET ROLE;

BEGIN;
SELECT idem_reset();
TABLE stored;
ROLLBACK;

CALL idem_unregister('stock', unfinished => true);
CALL idem_unregister('mail');
SELECT idem_settle('old', 'stock', 'unsent', 'discard');
TABLE stored;
CALL idem_unregister('stock');

DROP VIEW stored;
DROP FUNCTION sweep;
DROP EXTENSION idem_inbox;
DROP OWNED BY regress_idem_sender;
DROP ROLE regress_idem_sender;
