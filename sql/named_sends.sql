--
-- The property id_name, from which idem_send() derives a message's id
--
CREATE EXTENSION idem_inbox;
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE FUNCTION named(name text, more jsonb DEFAULT '{}') RETURNS jsonb LANGUAGE sql AS $$
	SELECT jsonb_build_object('$idem_send', more || jsonb_build_object('id_name', name)) $$;
CREATE FUNCTION send_all() RETURNS int LANGUAGE sql AS $$
	SELECT idem_sent(ARRAY(SELECT id FROM idem_outbox)) $$;

-- receivers remember these ids, so they must never change
BEGIN;
SELECT idem_claim('order-1', 'billing');
SELECT idem_send('shipping', 'a', named('reserved'));
SELECT idem_send_text('shipping', 'b', named('paid'));
SELECT idem_send('mail', 'c', named('reserved'));
SELECT idem_claim('order-1', 'stock'), idem_claim(7, 'stock'),
	   idem_claim('A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11'::uuid, 'stock');
SELECT idem_send('shipping', 'd', named('reserved'), 'order-1', 'stock');
SELECT idem_send('shipping', 'e', named('reserved'), 7, 'stock');
SELECT idem_send('shipping', 'f', named('reserved'), 'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11'::uuid, 'stock');
COMMIT;
SELECT id, encode(body, 'escape') FROM idem_unsent_ready('order-1', 'billing');

-- processing the message again fails while the first copy is unsent, and then gives the same id
SELECT idem_forget('order-1', 'billing');
BEGIN;
SELECT idem_claim('order-1', 'billing');
\set VERBOSITY default
\set SHOW_CONTEXT never
SELECT idem_send('shipping', 'corrected', named('reserved'));
\echo :SQLSTATE
\set VERBOSITY terse
ROLLBACK;
SELECT send_all();
BEGIN;
SELECT idem_claim('order-1', 'billing');
SELECT idem_send('shipping', 'corrected', named('reserved'));
-- so does a name that is used twice
SELECT idem_send('shipping', 'other', named('reserved', '{"ordering_key": "k"}'));
ROLLBACK;

-- the name is not stored, and other messages keep their random ids and their order
BEGIN;
SELECT idem_claim('order-2', 'billing');
SELECT substr(idem_send('q', '1')::text, 15, 1);
SELECT substr(idem_send('q', '2', named('n', '{"type": "T"}') || '{"id_name": "a header"}')::text, 15, 1);
SELECT substr(idem_send('q', '3', named(NULL))::text, 15, 1);
SELECT substr(idem_send('q', '4', '{"id_name": "n", "$idem_send": ["id_name"]}')::text, 15, 1);
COMMIT;
SELECT encode(body, 'escape'), headers FROM idem_unsent_ready('order-2', 'billing');
SELECT send_all();

-- a named message waits for its turn in an ordering key or a stream
BEGIN;
SELECT idem_claim('order-3', 'billing');
SELECT count(idem_send_text('q', n::text, named(nullif(n, 2)::text, '{"ordering_key": "k"}'))) FROM generate_series(1, 3) n;
COMMIT;
SELECT encode(body, 'escape'), ordering_key, due_at IS NOT NULL FROM idem_outbox ORDER BY place;
SELECT encode(body, 'escape') FROM idem_unsent_take('billing');
SELECT send_all();
BEGIN;
SELECT idem_claim_position('orders', 5, 'billing', after => -1);
SELECT idem_send('q', 'position', named('n'));
SELECT idem_claim('mail@6', 'billing');
SELECT idem_send('q', 'record', named('n'), 'mail@6', 'billing');
COMMIT;
SELECT message_id, stream, stream_position FROM idem_outbox ORDER BY stored_at;
SELECT send_all();

-- mistakes
SELECT idem_enqueue('billing', 'q', '', named('n'));
SELECT idem_enqueue('billing', 'q', '', named('n'), 'k');
SELECT idem_send('q', '', named('n'));
SELECT idem_claim('m', 'billing'), idem_send('q', '', named(''));
SELECT idem_claim('m', 'billing'), idem_send('q', '', named(repeat('n', 1025)));
SELECT idem_claim('m', 'billing'), idem_send('q', '', '{"$idem_send": {"id_name": 2}}');
SELECT idem_claim('m', 'billing'), idem_send('q', '', named('n', '{"ordering_key": 2}'));
SELECT idem_claim('m', 'billing'), idem_send('q', '', named('n', '{"ordering_key": ""}'));
SELECT count(*) FROM idem_outbox;

-- a consumer's role needs no further privilege
CREATE ROLE regress_idem_namer;
SELECT idem_grant('regress_idem_namer', 'consumer');
SET ROLE regress_idem_namer;
BEGIN ISOLATION LEVEL REPEATABLE READ;
SELECT idem_claim('m', 'own');
SELECT idem_send('q', NULL, named(repeat('n', 1024)));
COMMIT;
RESET ROLE;

DROP FUNCTION named, send_all;
DROP OWNED BY regress_idem_namer;
DROP EXTENSION idem_inbox;
DROP ROLE regress_idem_namer;
