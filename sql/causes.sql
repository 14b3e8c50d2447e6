--
-- An incident: grouping failures by cause, and settling one cause
--
CREATE EXTENSION idem_inbox;
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE VIEW causes AS SELECT consumer, entry, cause, messages, parked, due FROM idem_causes ORDER BY 1, 2, 3;

SELECT idem_cause(error) FROM (VALUES
	('KeyError: no price for ''Dune'' in order-1042'),
	('can''t reach 10.0.0.7:5432 after 1.5 s'),
	(E'duplicate key value violates unique constraint "order_pkey"\nDETAIL:  Key (id)=(abc) already exists.'),
	('null value in column "title" of relation "stock"'),
	('no customer 0192f0c1-7b1e-7cc2-9d5e-5d0f2b8f6c11 (zoe@example.org)'),
	(E'\r\n  <b>Zoë</b> 100%\r\nsecond line'),
	(''), (NULL)) v(error);

-- As the packages escape them.
SELECT idem_cause(error) FROM (VALUES
	('CheckViolation: violates "positive"\nDETAIL:  Failing row contains (Dune, -1).'),
	('IntegrityError: sold out\n\n[SQL: INSERT INTO t VALUES (%s)]'),
	('PostgresException: sold out\u000d\u000a\u000d\u000aDETAIL: Dune'),
	('Error: Failed query\u000aparams: Dune'),
	('Error: Invalid invocation:\u000aUnique constraint failed'),
	($$ValueError: can\'t find \'Dune\' in "stock"$$),
	('cannot open C:\new')) v(error);

-- What the table in test/extension/causes lacks: credentials, host names, and errors stored in plain SQL.
SELECT idem_cause(error) FROM (VALUES
	('cannot reach amqp://app:SECRET@broker.example/shop'),
	('GET https://pay.example?sig=SECRET failed with 502'),
	('Host=db;Password=SECRET;Pooling=true'),
	('refused: Authorization: Bearer SECRET.SECRET, X-Api-Key: SECRET, {"token": "SECRET"}'),
	('S3Error: order 404 failed with 500 ms to go, exit code 2'),
	('ValueError: ''Dune'''),
	(E'declined: {\n  "code": "expired",\n  "holder": "Zoe"\n}')) v(error);
SELECT count(DISTINCT cause), max(length(cause))
FROM unnest('{a,b}'::text[]) middle, idem_cause(repeat('x ', 120) || middle || repeat(' x', 120)) cause;
-- EF Core's wrapper must leave room for the constraint's name.
SELECT idem_cause('DbUpdateException: An error occurred while saving the entity changes. '
	'See the inner exception for details. (23503: insert or update on table "OrderLines" '
	'violates foreign key constraint "FK_OrderLines_Warehouses_PreferredWarehouseId")');

SELECT count(idem_fail(i, 'c', format('no price for "book %s"', i), 'x', retry => false)) FROM generate_series(1, 4) i;
SELECT count(idem_fail(i, 'c', format('timeout after %s ms', i), 'x')) FROM generate_series(5, 7) i;
SELECT idem_fail(1, 'other', 'timeout after 1 ms', 'x'), idem_receive('waiting', 'c', 'x', after => '1 hour');
SELECT idem_dead_position('s', 0, 'c', 'timeout after 9 ms');
BEGIN;
SELECT idem_claim('sender', 'c');
SELECT idem_unsent_fail(idem_send('q', 'first'), 'timeout after 30 ms', false), idem_send('q', 'second') IS NOT NULL;
COMMIT;
SELECT count(*) FROM idem_unsent_take('c', older_than => '0');
TABLE causes;
SELECT first_at < last_at FROM idem_causes WHERE messages = 4;
SELECT consumer, received, retrying, parked, mismatches, unsent FROM idem_backlog ORDER BY 1;

-- a cause that matches nothing does nothing
SELECT idem_settle_cause('c', 'letter', 'no price', 'replay'), idem_settle_cause('c', 'letter', '%', 'dismiss'),
	   idem_settle_cause('c', 'unsent', 'no price for "*"', 'dismiss');

-- only that cause of that consumer, and only what was there at the given time
SELECT idem_settle_cause('c', 'letter', 'no price for "*"', 'replay', (SELECT since FROM idem_attention WHERE message_id = '3'));
SELECT idem_settle_cause('c', 'letter', 'timeout after * ms', 'dismiss');
TABLE causes;
SELECT string_agg(message_id, ' ') FROM idem_retry_take('c');
SELECT idem_claim(5, 'c');

-- dismissing unsent messages lets those behind them go
SELECT idem_settle_cause('c', 'unsent', 'timeout after * ms', 'replay');
SELECT idem_settle_cause('c', 'unsent', 'timeout after * ms', 'dismiss');
SELECT encode(body, 'escape') FROM idem_unsent_take('c');
SELECT message_id, action, changed FROM idem_resolution ORDER BY resolved_at;
SELECT idem_reset();

-- what older versions stored has a cause too
SELECT idem_fail('newer', 'c', 'order 7', 'x', retry => false);
UPDATE idem_letter SET cause = NULL;
INSERT INTO idem_quarantine
SELECT consumer_id, 'older', '', '', 1, now(), now(), '{"reason": "order 8", "payload": 1}' FROM idem_consumer WHERE name = 'c';
TABLE causes;
SELECT idem_settle_cause('c', 'letter', 'order *', 'replay');

-- a mail server's replies
SELECT idem_cause(error) FROM unnest(ARRAY[
	$$SMTPDataError: (550, b'5.7.1 blocked as unsolicited mail')$$,
	$$SMTPDataError: (550, b'5.4.5 daily quota exceeded, id 4f2a91')$$,
	$$SMTPRecipientsRefused: {'zoe@example.com': (550, b"<zoe@example.com> doesn't exist")}$$,
	'InvalidMessage: 550 5.1.1 Recipient address rejected',
	'InvalidMessage: 450-4.2.0 Recipient address rejected',
	'version 5.1.1 is too old']) error;

-- errors
\set VERBOSITY sqlstate
SELECT idem_settle_cause('c', 'letter', NULL, 'replay');
SELECT idem_settle_cause('c', 'mismatch', 'code *', 'replay');
SELECT idem_settle_cause('c', 'letter', 'code *', 'forget');
SELECT idem_settle_cause('misspelled', 'letter', 'code *', 'replay');
SELECT idem_settle_cause('c', 'letter', repeat('é', 5000), 'replay');

-- a monitor sees the counts, but no cause or body, and changes nothing
CREATE ROLE regress_idem_watcher;
SELECT idem_grant('regress_idem_watcher', 'monitor');
SET ROLE regress_idem_watcher;
SELECT cause, messages FROM idem_causes;
SELECT sum(retrying) FROM idem_backlog;
SELECT cause, body_text FROM idem_attention;
SELECT idem_settle_cause('c', 'letter', 'code *', 'dismiss');
RESET ROLE;

DROP VIEW causes;
DROP OWNED BY regress_idem_watcher;
DROP EXTENSION idem_inbox;
DROP ROLE regress_idem_watcher;
