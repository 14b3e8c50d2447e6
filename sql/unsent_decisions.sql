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

-- dismiss deletes the untried ones too, and says so
SELECT refuse('m2');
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

-- only done and redo touch the message
SELECT bool_and(idem_settle('effect:' || action, 'c', 'attempt 1', action)) FROM actions;
TABLE remaining;
SELECT destination, error FROM idem_unsent_lease('c', effects => true);
SELECT action, outcome FROM actions, idem_begin('effect:' || action, 'c');
SELECT action FROM idem_resolution WHERE changed ORDER BY resolved_at;

-- an unmarked effect goes by its message's id, and a plain attempt has no message
SELECT 'effect:' || idem_enqueue('c', 'unmarked', '') AS effect \gset
SELECT outcome FROM unnest(ARRAY[:'effect', 'plain']) id, idem_begin(id, 'c', lease => '0');
SELECT idem_settle(:'effect', 'c', 'attempt 1', 'done'), idem_settle('plain', 'c', 'attempt 1', 'done');
TABLE remaining;

SELECT idem_settle('m', 'c', 'letter', 'skip');
SELECT idem_settle('m', 'c', 'unsent', 'done');

DROP VIEW remaining;
DROP FUNCTION refuse;
DROP TABLE actions;
DROP EXTENSION idem_inbox;
