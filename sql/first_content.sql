--
-- The first content under an id stands, and no copy runs a parked message
--
CREATE EXTENSION idem_inbox;
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE VIEW contents AS SELECT message_id::text, state, settled_as, failures, body_text FROM idem_dead_letters ORDER BY 1, 2, 5;
CREATE VIEW mismatches AS SELECT message_id::text, entry, body_text FROM idem_attention WHERE reason = 'mismatch' ORDER BY 1, 3;
SELECT idem_register('c');

-- in each state of a stored message, each way to bring other content makes a mismatch
CREATE TABLE states AS SELECT unnest('{bare,parked,received,replayed,retrying}'::text[]) AS id;
SELECT idem_fail('bare', 'c', 'timeout', NULL, NULL, 'A'), idem_fail('parked', 'c', 'bug', 'first', NULL, 'A', false),
	   idem_receive('received', 'c', 'first', NULL, 'A'), idem_fail('retrying', 'c', 'timeout', 'first', NULL, 'A'),
	   idem_fail('replayed', 'c', 'bug', 'first', NULL, 'A', false), idem_settle('replayed', 'c', 'letter', 'replay');
SELECT id, idem_claim(id, 'c', 'B'), (idem_begin(id, 'c', 'B')).outcome, idem_fail(id, 'c', 'mismatch', 'second', NULL, 'B', false),
	   idem_fail(id, 'c', 'timeout', 'third', NULL, 'C'), idem_receive(id, 'c', 'fourth', NULL, 'D') FROM states;
SELECT message_id, string_agg(body_text, ' ' ORDER BY entry) FROM mismatches GROUP BY 1 ORDER BY 1;
SELECT * FROM contents WHERE state <> 'mismatch';

-- the first content's own copy still runs where it did, and the others are retried with it
BEGIN;
SELECT id, idem_claim(id, 'c', 'A') FROM states;
SELECT idem_finish();
COMMIT;
SELECT idem_replay('c');
SELECT message_id, encode(body, 'escape') FROM idem_retry_take('c') ORDER BY 1;
SELECT count(*) FROM mismatches;
SELECT idem_reset();

-- without fingerprints the bodies are compared, unless the consumer ignores them
SELECT idem_fail('m', 'c', 'timeout', 'first'), idem_fail('m', 'c', 'timeout', 'second'), idem_fail('m', 'c', 'timeout', 'first');
BEGIN;
SET LOCAL idem.ignore_content = on;
SELECT idem_fail('m', 'c', 'timeout', 'third');
COMMIT;
TABLE contents;
SELECT idem_reset();

-- idem_dead() after a mismatch explains that, and leaves the first message alone
SELECT idem_receive('m', 'c', '{"n": 1}', NULL, 'A'), idem_claim('m', 'c', 'B'), idem_dead('m', 'c', 'mismatch', '{"n": 2}');
TABLE mismatches;
SELECT received, parked FROM idem_backlog;
-- with the first message's own JSON it parks that, and any other payload is kept too
SELECT idem_dead('m', 'c', 'invalid', '{"n":1}');
SELECT idem_dead('m', 'c', 'invalid', '3'), idem_dead('m', 'c', 'invalid', '4');
TABLE contents;
SELECT idem_claim('m', 'c', 'A'), idem_claim('m', 'c', 'C');
SELECT idem_reset();

-- a message that was parked with a payload gets its body from a copy that fails
SELECT idem_dead('m', 'c', 'bug', '"Zoë"'), idem_settle('m', 'c', 'letter', 'replay'), idem_fail('m', 'c', 'timeout', 'Zoë');
SELECT state, body, (SELECT count(*) FROM mismatches) FROM idem_dead_letters;
SELECT idem_reset();

-- an operator adopts a correction, with its exact bytes and its headers
SELECT idem_fail('failed', 'c', 'bug', 'first', '{"v": 1}', 'A', false), idem_receive('received', 'c', 'first', '{"v": 1}', 'A');
SELECT idem_fail(id, 'c', 'mismatch', '\x5c00ff', '{"v": 2}', 'B', false) FROM unnest('{failed,received}'::text[]) id;
SELECT idem_settle(message_id, 'c', entry, 'adopt'), idem_settle(message_id, 'c', entry, 'adopt') FROM mismatches;
SELECT message_id, entry, action, changed FROM idem_resolution ORDER BY resolved_at;
-- no copy runs in its place, the original is now the other content, and it runs once
SELECT idem_claim(id, 'c', 'A'), idem_claim(id, 'c', 'B') FROM unnest('{failed,received}'::text[]) id;
SELECT message_id, body, headers FROM idem_retry_take('c') ORDER BY 1;
BEGIN;
SELECT idem_claim_retry(id, 'c'), idem_complete() FROM unnest('{failed,received}'::text[]) id;
COMMIT;
TABLE mismatches;
SELECT message_id, settled_as, body FROM idem_dead_letters WHERE body IS NOT NULL ORDER BY 1, 2;
SELECT idem_claim('failed', 'c', 'B'), idem_claim('failed', 'c', 'C');

-- it is refused without a body, and once the first message has run
SELECT idem_settle('failed', 'c', 'mismatch 43', 'adopt');
SELECT idem_fail('failed', 'c', 'mismatch', 'third', NULL, 'C');
SELECT idem_settle('failed', 'c', 'mismatch 43', 'adopt');
SELECT idem_settle('failed', 'c', 'mismatch 43', 'forget');
SELECT body_text FROM mismatches WHERE entry = 'mismatch 43';
SELECT idem_reset();

-- a dismissed message must be restored first; the payload of idem_dead() becomes the body
SELECT idem_fail('m', 'c', 'bug', 'first', NULL, 'A'), idem_claim('m', 'c', 'B'), idem_dead('m', 'c', 'mismatch', '{"n": 2}');
SELECT idem_settle('m', 'c', 'letter', 'dismiss');
SELECT idem_settle('m', 'c', 'mismatch 42', 'adopt');
SELECT idem_settle('m', 'c', 'letter', 'restore'), idem_settle('m', 'c', 'mismatch 42', 'adopt');
SELECT encode(body, 'escape') FROM idem_retry_take('c');
-- an attempt is never retried
SELECT (idem_begin('paid', 'c', 'A')).outcome, idem_dead_attempt('paid', 'c', 1, 'refused'), idem_fail('paid', 'c', 'mismatch', 'second', NULL, 'B');
SELECT idem_settle('paid', 'c', 'mismatch 42', 'adopt');
SELECT idem_reset();

-- no copy runs a parked message: parked by a report, by its last try, or with its record forgotten
SELECT idem_register('c', renew => true);
SELECT idem_receive(id, 'c', 'x', NULL, 'A') FROM unnest('{reported,died}'::text[]) id;
SELECT count(*) FROM idem_retry_take('c');
SELECT idem_fail('reported', 'c', 'invalid', NULL, retry => false), idem_age('7 hours');
SELECT message_id, is_last FROM idem_retry_take('c');
SELECT idem_fail('forgotten', 'c', 'invalid', 'x', NULL, 'A', false), idem_forget('forgotten', 'c'), idem_age('20 days');
SELECT message_id, state, idem_claim(message_id::text, 'c', 'A'), idem_claim(message_id::text, 'c'),
	   (idem_begin(message_id::text, 'c')).outcome, idem_claim_in_order(message_id::text, 'c', 'k')
FROM idem_attention ORDER BY message_id::text;
SELECT * FROM idem_claim_many('{died,reported}'::text[], 'c');
-- after a replay one does, and a message without a body has nothing else to run it
SELECT idem_replay('c'), idem_fail('bare', 'c', 'invalid', NULL, retry => false);
BEGIN;
SELECT idem_claim(id, 'c', 'A'), idem_complete() FROM unnest('{bare,died,forgotten,reported}'::text[]) id;
COMMIT;
SELECT idem_reset();

-- an open message is never "completed" before it has run
SELECT idem_fail('parked', 'c', 'bug', 'x', retry => false), idem_fail('retrying', 'c', 'timeout', 'x');
SELECT message_id, i.state, s.state FROM idem_inbox i, idem_status(message_id::text, consumer) s ORDER BY message_id::text;
BEGIN;
SELECT idem_claim_retry('retrying', 'c'), idem_complete();
COMMIT;
SELECT message_id, i.state, s.state FROM idem_inbox i, idem_status(message_id::text, consumer) s ORDER BY message_id::text;

-- a consumer is not unregistered with an open message or mismatch, unless they are to go too
CALL idem_unregister('c');
SELECT idem_settle('parked', 'c', 'letter', 'dismiss');
SELECT idem_import('m', 'c', NULL, 'A'), idem_claim('m', 'c', 'B');
CALL idem_unregister('c');
SELECT idem_settle('m', 'c', 'mismatch 42', 'dismiss'), idem_receive('waiting', 'c', 'x');
CALL idem_unregister('c');
CALL idem_unregister('c', unfinished => true);
SELECT count(*) FROM idem_consumer;

DROP VIEW contents, mismatches;
DROP TABLE states;
DROP EXTENSION idem_inbox;
