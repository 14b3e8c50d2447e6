--
-- Skipping an outgoing message, and settling an effect together with its message
--
CREATE EXTENSION idem_inbox;
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on

CREATE VIEW remaining AS SELECT string_agg(destination, ' ' ORDER BY destination) FROM idem_outbox;
CREATE FUNCTION refuse(name text) RETURNS bool LANGUAGE sql AS $$
	SELECT idem_unsent_fail(id, 'refused ' || name, retry => false) FROM idem_outbox WHERE destination = name
$$;

-- skip deletes the message that failed, and the next one leaves at once
BEGIN;
SELECT idem_claim('m', 'c');
SELECT count(idem_send('m' || i, '')) FROM generate_series(1, 4) i;
COMMIT;
SELECT refuse('m1');
SELECT idem_age('1 day');
SELECT count(*) FROM idem_unsent_lease('c');
SELECT resolve FROM idem_attention;
SELECT idem_settle('m', 'c', 'unsent', 'skip');
SELECT idem_settle('m', 'c', 'unsent', 'skip');
TABLE remaining;
SELECT destination FROM idem_unsent_lease('c');

-- forgetting their claim deletes none
SELECT idem_forget('m', 'c');
TABLE remaining;

-- dismiss deletes nothing while one is untried
SELECT refuse('m2');
\set VERBOSITY default
\set SHOW_CONTEXT never
SELECT idem_settle('m', 'c', 'unsent', 'dismiss');
\set VERBOSITY terse
TABLE remaining;
SELECT refuse('m3'), refuse('m4');
SELECT idem_settle('m', 'c', 'unsent', 'dismiss');
SELECT count(*) FROM idem_outbox;

-- of two failures, skip deletes the one that is shown; other claims of a key stay
BEGIN;
SELECT idem_claim('first', 'c');
SELECT count(idem_send(key || 1, '', jsonb_build_object('$idem_send', jsonb_build_object('ordering_key', key))))
FROM unnest('{a,b}'::text[]) key;
COMMIT;
SELECT count(idem_enqueue('c', key || 2, '', ordering_key => key)) FROM unnest('{a,b}'::text[]) key;
SELECT refuse('b1'), refuse('a1');
SELECT idem_age('1 day');
SELECT count(*) FROM idem_unsent_lease('c');
SELECT error, idem_settle(message_id, consumer, entry, 'skip') FROM idem_attention;
TABLE remaining;
SELECT idem_settle('first', 'c', 'unsent', 'dismiss');
TABLE remaining;
SELECT idem_sent(array_agg(id)) FROM idem_unsent_lease('c');

-- four unknown outcomes, each named for the action that it will get
CREATE TABLE actions AS SELECT unnest('{abandon,complete,done,redo}'::text[]) AS action;
SELECT count(idem_enqueue('c', action, '', jsonb_build_object('$idem_send', jsonb_build_object('idempotency_key', action))))
FROM actions;
SELECT count(idem_enqueue('other', 'other', '', '{"$idem_send": {"idempotency_key": "done"}}'));
SELECT outcome, refuse(action) FROM actions, idem_begin('effect:' || action, 'c', lease => '0');
SELECT resolve FROM idem_attention WHERE message_id = 'effect:redo';

-- an answer about another attempt changes nothing
SELECT bool_or(idem_settle('effect:' || action, 'c', 'attempt 2', action)) FROM actions;
SELECT count(*) FROM idem_outbox WHERE parked;

-- complete and done delete the message, so that nothing performs it again; redo releases it
SELECT bool_and(idem_settle('effect:' || action, 'c', 'attempt 1', action)) FROM actions;
TABLE remaining;
SELECT destination, error FROM idem_unsent_lease('c', effects => true);
SELECT action, outcome FROM actions, idem_begin('effect:' || action, 'c');
SELECT entry, action FROM idem_resolution WHERE changed ORDER BY resolved_at;

-- an unmarked effect goes by its message's id, and a plain attempt has no message
SELECT 'effect:' || idem_enqueue('c', 'unmarked', '') AS effect \gset
SELECT outcome FROM unnest(ARRAY[:'effect', 'plain']) id, idem_begin(id, 'c', lease => '0');
SELECT idem_settle(:'effect', 'c', 'attempt 1', 'done'), idem_settle('plain', 'c', 'attempt 1', 'done');
TABLE remaining;

-- Version 1.x kept the message after complete, and marked it.  Each kind of replay deletes it and logs its key.
TRUNCATE idem_outbox, idem_resolution;
CREATE PROCEDURE complete_as_before(key text) LANGUAGE sql AS $$
	SELECT idem_complete('effect:' || key, 'c', attempt => 1);
	UPDATE idem_outbox SET headers = jsonb_set(headers, '{$idem_send, happened}', to_jsonb(id)) WHERE destination = key
$$;
CREATE TABLE completed AS
SELECT way, idem_enqueue('c', way, '', jsonb_build_object('$idem_send', jsonb_build_object('idempotency_key', way)))::text AS claim
FROM unnest('{cause,consumer,entry,forgotten,id}'::text[]) way;
SELECT outcome, refuse(way) FROM completed, idem_begin('effect:' || way, 'c', lease => '0');
SELECT format('CALL complete_as_before(%L)', way) FROM completed \gexec
SELECT count(*) FROM idem_outbox WHERE parked;
SELECT idem_settle_cause('c', 'unsent', 'refused cause', 'replay');
SELECT idem_settle(claim, 'c', 'unsent', 'replay') FROM completed WHERE way = 'entry';
SELECT idem_replay('c', ARRAY[claim]) FROM completed WHERE way = 'id';
TABLE remaining;

-- but forgetting the record still lets the effect be performed, and a copied mark means nothing
SELECT idem_forget('effect:forgotten', 'c');
SELECT idem_enqueue('c', 'copy', '', headers #- '{$idem_send, idempotency_key}') IS NOT NULL
FROM idem_outbox WHERE destination = 'forgotten';
SELECT idem_replay('c');
SELECT destination, headers -> '$idem_send' ? 'happened' FROM idem_unsent_lease('c', effects => true) ORDER BY 1;
SELECT message_id FROM idem_resolution WHERE entry = 'effect' ORDER BY 1;

-- so does a new attempt after that
TRUNCATE idem_outbox;
SELECT idem_enqueue('c', 'begun', '', '{"$idem_send": {"idempotency_key": "begun"}}') IS NOT NULL;
SELECT outcome, refuse('begun') FROM idem_begin('effect:begun', 'c', lease => '0');
CALL complete_as_before('begun');
SELECT idem_forget('effect:begun', 'c');
SELECT outcome FROM idem_begin('effect:begun', 'c', lease => '1 hour');
SELECT idem_replay('c');
SELECT destination, headers -> '$idem_send' ? 'happened' FROM idem_outbox;
SELECT idem_abandon('effect:begun', 'c', 2);

-- a key may be too long for an index entry, and the properties need not be an object
TRUNCATE idem_outbox;
SELECT idem_enqueue('c', 'long', '', jsonb_build_object('$idem_send', jsonb_build_object(
	'idempotency_key', string_agg(encode(sha256(int4send(i)), 'hex'), '')))) IS NOT NULL
FROM generate_series(1, 200) i;
BEGIN;
SELECT idem_claim('odd', 'c');
SELECT 'effect:' || idem_send('odd', '', '{"$idem_send": 1}') AS effect \gset
COMMIT;
SELECT outcome FROM idem_begin(:'effect', 'c', lease => '0');
SELECT idem_settle(:'effect', 'c', 'attempt 1', 'complete'), idem_replay('c');
TABLE remaining;

-- discard deletes all of a claim's messages at once, and the next of their key leaves
TRUNCATE idem_outbox, idem_resolution;
CREATE FUNCTION marked(key text) RETURNS jsonb LANGUAGE sql AS $$
	SELECT jsonb_build_object('$idem_send', jsonb_build_object('idempotency_key', key, 'ordering_key', 'k')) $$;
CREATE ROLE regress_idem_discarder;
SELECT idem_grant('regress_idem_discarder', 'operator'), idem_register('d', owner => 'regress_idem_discarder');
BEGIN;
SELECT idem_claim('recent', 'd');
SELECT count(idem_send('pay', '', marked(key))) FROM unnest(ARRAY['one', 'two', repeat('long', 300), NULL]) key;
SELECT idem_send('plain', '') IS NOT NULL;
COMMIT;
SELECT idem_enqueue('d', 'behind', '', ordering_key => 'k') IS NOT NULL;
SET ROLE regress_idem_discarder;
SELECT idem_settle('recent', 'd', 'unsent', 'dismiss'), idem_settle('recent', 'd', 'unsent', 'discard'),
	   idem_settle('recent', 'd', 'unsent', 'discard');
RESET ROLE;
TABLE remaining;
SELECT destination, idem_sent(ARRAY[id]) FROM idem_unsent_lease('d');

-- the keys of deleted effects are logged, but their records are not completed
SELECT message_id, entry, action, changed, role FROM idem_resolution ORDER BY 1, 3, 4;
SELECT idem_seen('effect:one', 'd');

-- that holds for each way to delete one, and the log tells the kinds of entry apart
TRUNCATE idem_resolution;
CREATE TABLE sent AS
SELECT key, idem_enqueue('d', key, '', marked(key) #- '{$idem_send, ordering_key}')::text AS claim
FROM unnest('{skip,dismiss,cause,replay}'::text[]) key;
SELECT bool_and(refuse(key)) FROM sent;
SELECT bool_and(idem_settle(claim, 'd', 'unsent', key)) FROM sent WHERE key IN ('skip', 'dismiss', 'replay');
SELECT idem_settle_cause('d', 'unsent', 'refused cause', 'dismiss');
SELECT idem_sent(ARRAY(SELECT id FROM idem_outbox));
SELECT idem_fail('settled', 'd', 'down', 'x'), idem_settle('settled', 'd', 'letter', 'dismiss');
SELECT idem_claim('recent2', 'd', '\x01'), idem_claim('recent2', 'd', '\x02'), idem_settle('recent2', 'd', 'mismatch 02', 'dismiss');
SELECT coalesce(key, message_id), entry, action FROM idem_resolution LEFT JOIN sent ON claim = message_id ORDER BY 2, 1;

-- erasing a message leaves its effects' keys, and unregistering is logged
SELECT claim FROM sent WHERE key = 'skip' \gset
CALL idem_erase('d', ARRAY[:'claim']);
CALL idem_unregister('d');
SELECT entry, action, count(*) FROM idem_resolution WHERE entry IN ('effect', 'consumer') GROUP BY 1, 2 ORDER BY 1;

SELECT idem_settle('m', 'c', 'letter', 'skip');
SELECT idem_settle('m', 'c', 'unsent', 'done');

DROP VIEW remaining;
DROP FUNCTION refuse, marked;
DROP TABLE actions, completed, sent;
DROP OWNED BY regress_idem_discarder;
DROP PROCEDURE complete_as_before;
DROP EXTENSION idem_inbox;
DROP ROLE regress_idem_discarder;
