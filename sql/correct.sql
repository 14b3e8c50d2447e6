--
-- Reading, correcting and restoring a letter
--
CREATE EXTENSION idem_inbox;
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE VIEW letters AS
	SELECT message_id::text, state, settled_as, body_text, headers::text FROM idem_dead_letters ORDER BY 1, 2, 3, 4, 5;

-- a body is shown as text where it is text
SELECT idem_fail('text', 'c', 'bug', convert_to('Zoë \1', 'UTF8')), idem_fail('binary', 'c', 'bug', '\xff'),
	   idem_fail('zero', 'c', 'bug', '\x6100'), idem_fail('none', 'c', 'bug', NULL);
SELECT idem_dead('json', 'c', 'bug', '{"a": 1}'), idem_dead('escaped', 'c', 'bug', '"Zo\\303\\253"'),
	   idem_dead('string', 'c', 'bug', '"C:\\temp"');
SELECT message_id, body_text FROM idem_attention ORDER BY 1;
SELECT idem_reset();

-- a correction keeps the other part and the original, and waits for a replay
SELECT idem_fail('m', 'c', 'no address', 'old', '{"h": 1}', '\x01', false);
SELECT idem_correct('m', 'c', 'new');
SELECT idem_correct('m', 'c', headers => '{"h": 2}');
TABLE letters;
SELECT idem_claim('m', 'c', '\x01'), idem_receive('m', 'c', 'old', NULL, '\x01'), idem_replay('c');
SELECT encode(body, 'escape'), headers FROM idem_retry_take('c');
SELECT idem_claim_retry('m', 'c');
TABLE letters;
-- a late copy of the original is a duplicate
SELECT idem_claim('m', 'c', '\x01'), idem_correct('m', 'c', 'too late'), idem_correct('unknown', 'c', 'x');
SELECT message_id, action, changed FROM idem_resolution ORDER BY resolved_at;
SELECT idem_reset();

-- a letter without a body, or with a payload, can be given one
SELECT idem_fail('bare', 'c', 'bug', NULL), idem_dead('payload', 'c', 'bug', '1');
SELECT idem_correct(id, 'c', 'new') FROM unnest('{bare,payload}'::text[]) id;
SELECT idem_replay('c');
SELECT message_id, encode(body, 'escape'), payload FROM idem_retry_take('c');
SELECT idem_reset();

-- it stays listed if it was made during a try, but not after a message has killed five processes
SELECT idem_receive('poison', 'c', 'old');
SELECT (SELECT count(*) FROM idem_retry_take('c', i)), idem_age('10 min') FROM generate_series(1, 5) i;
SELECT idem_receive('running', 'c', 'old'), (SELECT count(*) FROM idem_retry_take('c'));
SELECT idem_correct(id, 'c', 'new') FROM unnest('{poison,running}'::text[]) id;
SELECT idem_replay('c');
SELECT message_id FROM idem_retry_take('c');
SELECT idem_claim_retry('poison', 'c'), idem_claim_retry('running', 'c');
SELECT message_id, reason, body_text FROM idem_attention;
SELECT idem_reset();

-- replaying it admits no copy, which would have the original content
SELECT idem_fail('m', 'c', 'bug', 'old', '{"h": 1}', '\x01', false);
SELECT idem_correct('m', 'c', 'new', '{"h": 2}'), idem_settle('m', 'c', 'letter', 'replay');
SELECT idem_claim('m', 'c', '\x01');
-- a copy that fails late undoes nothing, and other content is a mismatch
SELECT idem_fail('m', 'c', 'bug', 'old', '{"h": 1}', '\x01', false), idem_fail('m', 'c', 'bug', 'new', '{"h": 1}');
TABLE letters;
SELECT idem_fail('m', 'c', 'bug', 'newer');
TABLE letters;
SELECT idem_reset();

-- a correction also ends the admission of copies to a replayed or received message
SELECT idem_fail('m', 'c', 'bug', 'old', NULL, '\x01', false), idem_settle('m', 'c', 'letter', 'replay');
SELECT idem_receive('r', 'c', 'old');
SELECT idem_correct('m', 'c', 'new'), idem_correct('r', 'c', 'new');
SELECT idem_claim('m', 'c', '\x01'), idem_claim('r', 'c');
SELECT message_id, encode(body, 'escape') FROM idem_retry_take('c');
SELECT idem_claim_retry('r', 'c');
-- after forgetting the record, a copy that fails changes nothing
SELECT idem_forget('m', 'c');
SELECT idem_fail('m', 'c', 'bug', 'old');
SELECT message_id, reason, body_text FROM idem_attention;
-- and if one is processed, the correction stays listed
SELECT idem_forget('m', 'c');
SELECT idem_claim('m', 'c', '\x01');
SELECT message_id, reason, error, body_text FROM idem_attention;
SELECT idem_reset();

-- a dismissed letter can be restored, also after its record was packed or has expired
SELECT idem_fail(id, 'c', 'bug', 'x'), idem_correct(id, 'c', 'y'), idem_settle(id, 'c', 'letter', 'dismiss')
FROM unnest('{expired,packed,resent}'::text[]) id;
SELECT idem_pack() >= 0, idem_forget('resent', 'c');
SELECT idem_claim('resent', 'c');
SELECT idem_settle('packed', 'c', 'letter', 'restore'), idem_settle('packed', 'c', 'letter', 'restore');
-- but not once its message has been processed
SELECT idem_settle('resent', 'c', 'letter', 'restore');
DO 'BEGIN FOR i IN 1 .. 7 LOOP PERFORM idem_maintain(), idem_age(''3 days''); COMMIT; END LOOP; END';
SELECT idem_seen('expired', 'c'), idem_settle('expired', 'c', 'letter', 'restore');
TABLE letters;
SELECT idem_claim('packed', 'c'), idem_replay('c');
SELECT message_id, encode(body, 'escape'), idem_claim_retry(message_id, 'c') FROM idem_retry_take('c');
SELECT idem_settle('packed', 'c', 'letter', 'restore'), idem_claim('packed', 'c'), idem_claim('expired', 'c');
SELECT idem_reset();

-- nor can a forgotten one, whose next copy is claimed
SELECT idem_fail('m', 'c', 'bug', 'x'), idem_settle('m', 'c', 'letter', 'forget'), idem_settle('m', 'c', 'letter', 'restore');
SELECT idem_dead_position('s', 0, 'c', 'poison'), idem_settle('s@0', 'c', 'letter', 'dismiss'),
	   idem_settle('s@0', 'c', 'letter', 'restore');
TABLE letters;

-- errors
\set VERBOSITY sqlstate
SELECT idem_correct('s@0', 'c', 'x');
SELECT idem_correct('m', 'c');
SELECT idem_correct('m', 'c', headers => '[]');
SELECT idem_correct('m', 'c', convert_to(repeat('x', 16 * 1024 * 1024 + 1), 'UTF8'));
SELECT idem_settle('m', 'c', 'unsent', 'restore');

DROP VIEW letters;
DROP EXTENSION idem_inbox;
