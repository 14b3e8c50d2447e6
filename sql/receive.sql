--
-- idem_receive() stores a message that has not failed
--
CREATE EXTENSION idem_inbox;
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE VIEW listed AS
	SELECT message_id::text, reason, state, failures, error FROM idem_attention ORDER BY 1, 2;
CREATE VIEW shown AS
	SELECT (SELECT count(*) FROM idem_attention) AS attention, (SELECT count(*) FROM idem_dead_letters) AS letters,
		   (SELECT count(*) FROM idem_causes) AS causes, (SELECT count(*) FROM idem_inbox) AS records,
		   (SELECT sum(received) FROM idem_backlog) AS received, (SELECT count(*) FROM idem_letter) AS stored;

-- it is in no view but the backlog, and a repetition changes nothing
SELECT idem_receive('m', 'c', 'one', '{"k": "v"}', '\x01');
SELECT ctid AS place FROM idem_letter \gset
SELECT idem_receive('m', 'c', 'one, reformatted', NULL, '\x01', '1 day'), idem_receive('m', 'c', 'one');
SELECT ctid = :'place' FROM idem_letter;
TABLE shown;
SELECT idem_seen('m', 'c'), idem_replay('c'), idem_forget('m', 'c');

-- a retry that commits deletes it
SELECT message_id, body, headers, failures, is_last, was_reported FROM idem_retry_take('c');
TABLE shown;
BEGIN;
SELECT idem_claim_retry('m', 'c');
ROLLBACK;
BEGIN;
SELECT idem_claim_retry('m', 'c');
COMMIT;
TABLE shown;
SELECT idem_receive('m', 'c', 'one', NULL, '\x01'), idem_claim('m', 'c', '\x01'), idem_claim('m', 'c', '\x02');
SELECT idem_reset();

-- so does a copy, in any form of claim; it is not due before its time
SELECT idem_receive(id, 'c', 'x', after => '5 min') FROM unnest('{a,b,c,d}'::text[]) id;
SELECT idem_age('4 min'), (SELECT count(*) FROM idem_retry_take('c', lease => '0'));
SELECT idem_claim('a', 'c'), idem_import('b', 'c'), (SELECT outcome FROM idem_claim_many(ARRAY['c'], 'c'));
SELECT idem_age('1 min');
SELECT message_id, failures FROM idem_retry_take('c', lease => '0');
SELECT message_id FROM idem_letter;
SELECT idem_reset();

-- a claim that is released, or that fails in its own transaction, loses nothing
SELECT idem_receive(id, 'c', 'body') FROM unnest('{released,failed,begun}'::text[]) id;
BEGIN;
SELECT idem_claim_retry('released', 'c'), idem_release('released', 'c');
SELECT idem_claim_retry('failed', 'c'), idem_release('failed', 'c'), idem_fail('failed', 'c', 'bug', NULL);
COMMIT;
-- nor does a two-phase attempt, which may yet be abandoned
SELECT outcome FROM idem_begin('begun', 'c', lease => '1 hour');
SELECT message_id, body, settled_at IS NULL FROM idem_letter ORDER BY 1;
TABLE listed;
-- with immediate constraints it is gone by then, which is an error
BEGIN;
SET CONSTRAINTS ALL IMMEDIATE;
SELECT idem_claim_retry('released', 'c');
SELECT idem_release('released', 'c');
ROLLBACK;
SELECT idem_reset();

-- a copy runs in place of a failed message, unless it has other content
SELECT idem_receive(id, 'c', 'Dune', fingerprint => 'Dune'), idem_fail(id, 'c', 'timeout', NULL)
FROM unnest('{other,same,unknown}'::text[]) id;
SELECT idem_claim('other', 'c', 'Emma'), idem_claim('same', 'c', 'Dune'), idem_claim('unknown', 'c');
SELECT message_id, state, settled_as, body_text FROM idem_dead_letters ORDER BY 1;
SELECT idem_reset();

-- once it fails it is a dead letter on the schedule; with a body, its copies are duplicates
SELECT idem_receive(id, 'c', 'x', after => '1 day') FROM unnest('{noted,stored}'::text[]) id;
SELECT idem_fail('noted', 'c', 'timeout', NULL), idem_fail('stored', 'c', 'timeout', 'x'), idem_age('10 s');
TABLE listed;
SELECT message_id, failures FROM idem_retry_take('c');
SELECT idem_receive('stored', 'c', 'x'), idem_claim('stored', 'c'), idem_claim('noted', 'c');
SELECT message_id, state, settled_as, body FROM idem_dead_letters ORDER BY 1;
SELECT idem_reset();

-- if nobody takes it, it is listed ten minutes after it was due, and never expires
SELECT idem_receive('m', 'c', 'x'), idem_age('9 min');
TABLE listed;
SELECT idem_age('1 min');
TABLE listed;
SELECT status FROM idem_health() WHERE "check" = 'retries';
DO 'BEGIN FOR i IN 1 .. 6 LOOP PERFORM idem_maintain(), idem_pack(), idem_age(''9 days''); COMMIT; END LOOP; END';
SELECT message_id FROM idem_retry_take('c');
SELECT idem_claim_retry('m', 'c');
TABLE shown;
SELECT idem_reset();

-- other content is kept as a mismatch, before and after processing, and with no fingerprint too
SELECT idem_receive('waiting', 'c', 'one', NULL, '\x01'), idem_receive('waiting', 'c', 'two', '{"h": 2}', '\x02');
SELECT idem_receive('plain', 'c', 'one'), idem_receive('plain', 'c', 'two');
SELECT idem_claim('done', 'c', '\x01'), idem_receive('done', 'c', 'two', NULL, '\x02');
SELECT idem_receive('overtaken', 'c', 'one', NULL, '\x01'), idem_claim('overtaken', 'c', '\x02');
SELECT message_id, state, body_text, headers, error FROM idem_dead_letters ORDER BY 1;
SELECT message_id, body FROM idem_retry_take('c');
SELECT idem_reset();

-- a letter that waits for a copy gets its body; one that was parked stays parked
SELECT idem_fail('bare', 'c', 'bug', NULL), idem_dead('poison', 'c', 'bug'), idem_dead('payload', 'c', 'bug', '"x"');
SELECT idem_receive(id, 'c', 'x') FROM unnest('{bare,poison,payload}'::text[]) id;
SELECT message_id, reason, state, body_text FROM idem_attention ORDER BY 1;
SELECT message_id FROM idem_retry_take('c');
SELECT idem_reset();

-- so does one from a dump of 1.2, even if its record has expired
INSERT INTO idem_quarantine
SELECT consumer_id, 'older', '', '', 1, now(), now(), '{"reason": "bug", "payload": "x"}' FROM idem_consumer;
SELECT idem_receive('older', 'c', 'x');
SELECT message_id, superseded, received, due_at, reason FROM idem_letter;
SELECT idem_reset();

-- a packed record is a duplicate, and a forgotten one is received again
SELECT idem_claim('packed', 'c'), idem_fail('again', 'c', 'bug', 'old'), idem_claim_retry('again', 'c');
SELECT idem_pack() >= 0;
SELECT idem_forget('again', 'c');
SELECT idem_receive('packed', 'c', 'x'), idem_receive('again', 'c', 'new');
SELECT message_id, body, failures FROM idem_retry_take('c');

-- erasure deletes it
CALL idem_erase('c', ARRAY['again']);
SELECT count(*), idem_claim_retry('again', 'c') FROM idem_letter;

-- errors
\set VERBOSITY sqlstate
SELECT idem_receive('m', 'c', NULL);
SELECT idem_receive('m', 'c', 'x', after => '-1 s');
SELECT idem_receive('m', 'c', 'x', '[]');
SELECT idem_receive('m', 'c', 'x', NULL, '');
SELECT idem_receive('', 'c', 'x');
SELECT idem_receive('m', 'c', convert_to(repeat('x', 16 * 1024 * 1024 + 1), 'UTF8'));
SELECT outcome FROM idem_begin('attempt', 'c');
SELECT idem_receive('attempt', 'c', 'x');
SELECT idem_abandon('attempt', 'c');
SELECT idem_receive('attempt', 'c', 'x');
BEGIN READ ONLY;
SELECT idem_receive('m', 'c', 'x');
ROLLBACK;

-- with idem.ignore_content, the first copy stands, unless a fingerprint is given
BEGIN;
SELECT idem_receive('event', 'hooks', 'first'), idem_receive('printed', 'hooks', 'first', NULL, '\x01');
SELECT stored, set_config('idem.ignore_content', 'off', true)
FROM (SELECT idem_receive('event', 'hooks', 'second') AS stored FROM set_config('idem.ignore_content', 'on', true)) received;
SELECT count(*) FROM idem_attention WHERE consumer = 'hooks';
SELECT idem_receive('event', 'hooks', 'third');
SET LOCAL idem.ignore_content = true;
SELECT idem_receive('event', 'hooks', 'fourth'), idem_receive('printed', 'hooks', 'second', NULL, '\x02');
SELECT message_id, reason FROM idem_attention WHERE consumer = 'hooks' ORDER BY 1;
SELECT message_id, encode(body, 'escape') FROM idem_retry_take('hooks', 10) ORDER BY 1;
ROLLBACK;

-- a role acts only for its consumers, and needs no privileges on tables
CREATE ROLE regress_idem_receiver;
SELECT idem_grant('regress_idem_receiver', 'consumer');
SET ROLE regress_idem_receiver;
SELECT idem_set_schedule('own', '1 s'), idem_receive('m', 'own', 'x'), idem_postpone('m', 'own', '0');
SELECT idem_claim_retry(message_id, 'own') FROM idem_retry_take('own');
SELECT idem_receive('m', 'c', 'x');
SELECT idem_retry_take('c');
SELECT idem_postpone('m', 'c', '0');
SELECT idem_set_schedule('c');
SELECT idem_correct('m', 'own', 'y');
RESET ROLE;
SELECT count(*) FROM idem_letter;

-- after a release, the message still admits a copy
SELECT idem_reset(), idem_receive('m', 'c', 'one');
SELECT idem_claim('m', 'c'), idem_release('m', 'c');
SELECT idem_seen('m', 'c'), idem_claim('m', 'c');

-- other content is kept even if another consumer has it, and is listed again after a dismissal
SELECT idem_receive('n', 'c', 'one'), idem_receive('n', 'd', 'two'), idem_receive('n', 'c', 'two');
SELECT reason, idem_settle(message_id, consumer, entry, 'dismiss') FROM idem_attention;
SELECT idem_receive('n', 'c', 'two');
TABLE listed;

-- a NULL delay makes the message due now
SELECT idem_receive('now', 'e', 'x', after => NULL);
SELECT message_id FROM idem_retry_take('e');

DROP VIEW listed, shown;
DROP OWNED BY regress_idem_receiver;
DROP EXTENSION idem_inbox;
DROP ROLE regress_idem_receiver;
