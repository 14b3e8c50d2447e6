--
-- A failed message comes back by itself, once
--
CREATE EXTENSION idem_inbox;
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
-- Jitter only shortens the time until a letter is due, so this shows its whole delay.
CREATE VIEW letters AS
	SELECT message_id::text, state, d.failures, error, d.payload,
		   CASE WHEN d.due_at <= clock_timestamp() + delay THEN extract(epoch FROM delay)::int END AS due_in
	FROM idem_dead_letters d
		 LEFT JOIN (SELECT message_id, delay FROM idem_letter WHERE superseded = 0) l USING (message_id)
	ORDER BY 1, 2, 5;

-- the record knows that it is a dead letter, and a copy is a duplicate
SELECT idem_fail('m', 'c', 'timeout', 'one', '{"k": "v"}', '\x01');
SELECT idem_claim('m', 'c', '\x01'), idem_seen('m', 'c');
SELECT state, lease_until, dead_letter FROM idem_inbox;
TABLE letters;
SELECT reason, state, entry, resolve FROM idem_attention;
SELECT count(*) FROM idem_retry_take('c', lease => '0');

-- taking counts a try and doubles the delay; a rollback leaves the letter
SELECT idem_age('10 s');
SELECT * FROM idem_retry_take('c', lease => '0');
SELECT count(*) FROM idem_retry_take('c', lease => '0');
BEGIN;
SELECT idem_claim_retry('m', 'c');
ROLLBACK;
SELECT idem_fail('m', 'c', 'refused', NULL);
TABLE letters;

-- so does a release
BEGIN;
SELECT idem_claim_retry('m', 'c'), idem_release('m', 'c');
COMMIT;
TABLE letters;

-- the commit settles it, with a result and outgoing messages
BEGIN;
SELECT idem_claim_retry('m', 'c'), idem_send('q', 'x') IS NOT NULL, idem_complete(result => '7');
COMMIT;
SELECT idem_claim_retry('m', 'c'), idem_claim('m', 'c'), idem_fail('m', 'c', 'late', 'one', NULL, '\x01');
SELECT fingerprint, result, dead_letter FROM idem_inbox;
TABLE letters;
SELECT idem_claim_retry('unknown', 'c');
SELECT idem_reset();

-- the whole schedule: 6 hours, then one last try
CREATE FUNCTION drain() RETURNS TABLE (delay numeric, tries bigint) LANGUAGE plpgsql AS $$
DECLARE
	delays numeric[];
BEGIN
	FOR i IN 1 .. 100 LOOP
		delay := (SELECT due_in FROM letters);
		EXIT WHEN delay IS NULL;
		delays := delays || delay;
		PERFORM idem_age(delay * interval '1 s');
		PERFORM idem_fail(message_id, 'c', 'down', NULL) FROM idem_retry_take('c');
	END LOOP;
	RETURN QUERY SELECT d, count(*) FROM unnest(delays) d GROUP BY 1 ORDER BY 1;
END $$;
SELECT idem_fail('m', 'c', 'down', 'one');
SELECT * FROM drain();
TABLE letters;
SELECT idem_fail('m', 'c', 'still down', NULL), idem_age('1 day');
SELECT count(*) FROM idem_retry_take('c', lease => '0');

-- a replay restarts it
SELECT idem_replay('c', ARRAY['other']), idem_replay('c', since => now()), idem_replay('c');
SELECT message_id, reason FROM idem_retry_take('c', lease => '0');
TABLE letters;
SELECT idem_fail('m', 'c', 'invalid', NULL, retry => false);
TABLE letters;

-- an open letter's record does not expire; a dismissed one's does
SELECT idem_claim('processed', 'c');
SELECT idem_age('40 days');
DO 'BEGIN PERFORM idem_maintain(), idem_pack(); END';
SELECT dead_letter FROM idem_inbox WHERE message_id = 'm';
SELECT idem_settle('m', 'c', 'letter', 'dismiss'), idem_claim_retry('m', 'c'), idem_claim('m', 'c');
SELECT dead_letter FROM idem_inbox WHERE message_id = 'm';
SELECT idem_reset();

-- after any form of forgetting, the first claim settles the letter
SELECT idem_fail(id, 'c', 'bug', 'x') FROM unnest('{a,b,c,d}'::text[]) id;
SELECT idem_forget('a', 'c'), idem_settle('b', 'c', 'letter', 'forget');
CALL idem_forget_many('c', '-infinity');
SELECT message_id FROM idem_attention ORDER BY 1;
SELECT count(*) FROM idem_inbox;
SELECT idem_claim('a', 'c'), idem_claim_retry('a', 'c');
SELECT idem_claim_retry('b', 'c'), idem_claim('b', 'c');
SELECT idem_claim_retry('c', 'c'), idem_claim('c', 'c');
SELECT outcome FROM idem_begin('d', 'c');
SELECT idem_replay('c'), (SELECT count(*) FROM idem_attention WHERE reason = 'given up');
SELECT idem_fail('d', 'c', 'unfinished', 'x');
SELECT idem_reset();

-- other content is kept, and a replay offers the first
SELECT idem_fail('m', 'c', 'no address', 'old', NULL, '\x01', false);
SELECT idem_claim('m', 'c', '\x02'), idem_fail('m', 'c', 'mismatch', 'new', NULL, '\x02');
SELECT idem_claim('m', 'c', '\x02'), idem_fail('m', 'c', 'mismatch', 'new', NULL, '\x02');
TABLE letters;
SELECT idem_replay('c');
SELECT body FROM idem_retry_take('c', lease => '0');
-- what arrives after that is not the content that the retry processes
SELECT idem_fail('m', 'c', 'mismatch', 'newer', NULL, '\x03');
SELECT idem_claim_retry('m', 'c');
SELECT fingerprint FROM idem_inbox;
SELECT entry, payload FROM idem_attention;
-- a processed message never becomes a dead letter
SELECT idem_fail('m', 'c', 'late', 'newest', '{"h": 1}', '\x04');
SELECT payload, headers FROM idem_dead_letters WHERE state = 'mismatch' ORDER BY 1;
SELECT idem_reset();

-- without a body, the next copy is claimed
SELECT idem_fail('m', 'c', 'bug', NULL), idem_fail('m', 'c', 'bug again', NULL);
TABLE letters;
SELECT idem_seen('m', 'c'), idem_replay('c'), (SELECT count(*) FROM idem_status('m', 'c'));
SELECT idem_claim('m', 'c');
TABLE letters;
SELECT idem_forget('m', 'c'), idem_fail('m', 'c', 'bug', NULL), idem_fail('m', 'c', 'with a body', 'x');
TABLE letters;
SELECT idem_reset();

-- in the transaction of the claim, whose messages are discarded
BEGIN;
SELECT idem_claim('m', 'c'), idem_send('q', 'x') IS NOT NULL, idem_fail('m', 'c', 'first', 'x', retry => false);
COMMIT;
BEGIN;
SELECT idem_claim_retry('m', 'c'), idem_release('m', 'c'), idem_fail('m', 'c', 'second', NULL);
COMMIT;
TABLE letters;
SELECT count(*) FROM idem_outbox;
SELECT idem_reset();

-- idem_dead() parks; attempts and positions are never offered
SELECT idem_dead('m', 'c', 'poison', '{"a": 1}'), idem_dead('bare', 'c', 'poison'), idem_dead_position('s', 0, 'c', 'poison', '0');
SELECT idem_begin('e', 'c'), idem_dead_attempt('e', 'c', 1, 'refused', '1');
SELECT idem_age('1 hour');
SELECT count(*) FROM idem_retry_take('c', lease => '0');
SELECT idem_replay('c');
SELECT * FROM idem_retry_take('c', lease => '0');
SELECT idem_claim_retry('e', 'c');
SELECT idem_claim_retry('s@0', 'c');
SELECT idem_reset();

-- letters that older versions stored: with their record, without one, and processed since
SELECT idem_import('kept', 'c', now() - interval '2 hours'), idem_claim('done', 'c');
INSERT INTO idem_quarantine
SELECT consumer_id, id, '', '', 1, now() - interval '1 hour', now() - interval '1 hour',
	   jsonb_build_object('reason', 'old', 'payload', id, 'earlier', '[{"reason": "older", "payload": 0}]'::jsonb)
FROM idem_consumer, unnest('{kept,expired,done}'::text[]) id;
TABLE letters;
SELECT count(*) FROM idem_retry_take('c', lease => '0');
TABLE letters;
SELECT count(*) FROM idem_quarantine;
SELECT idem_replay('c');
SELECT message_id, payload FROM idem_retry_take('c', lease => '0') ORDER BY 1;
SELECT idem_claim('kept', 'c'), idem_claim_retry('kept', 'c'), idem_claim('expired', 'c'), idem_claim_retry('expired', 'c');
SELECT count(*) FROM idem_attention;
SELECT idem_reset();

-- maintenance marks their records before those can expire, but leaves a letter whose record a restore may yet bring
SELECT idem_import('packed', 'c', now() - interval '2 hours');
CALL test.pack();
SELECT idem_import('kept', 'c', now() - interval '2 hours'), idem_claim('done', 'c');
INSERT INTO idem_quarantine
SELECT consumer_id, id, '', '', 1, now() - interval '1 hour', now() - interval '1 hour', '{"reason": "old", "payload": 1}'
FROM idem_consumer, unnest('{kept,packed,absent,done}'::text[]) id;
DO 'BEGIN FOR i IN 1 .. 8 LOOP PERFORM idem_maintain(), idem_pack(), idem_age(''3 days''); COMMIT; END LOOP; END';
SELECT message_id FROM idem_quarantine;
SELECT message_id, state, settled_as FROM idem_dead_letters ORDER BY 1;
SELECT idem_claim('kept', 'c');
SELECT idem_reset();

-- a batch has at most 16 MB, but at least one letter
SELECT idem_fail(i, 'c', 'large', convert_to(repeat('x', 16 * 1024 * 1024), 'UTF8')) FROM generate_series(1, 2) i;
SELECT idem_replay('c');
SELECT count(*) FROM idem_retry_take('c', lease => '0');
SELECT idem_reset();

-- its headers count too
SELECT idem_fail(i, 'c', 'large', '', jsonb_build_object('h', repeat('x', 1000000))) FROM generate_series(1, 20) i \g /dev/null
SELECT idem_replay('c');
SELECT count(*) FROM idem_retry_take('c', 20, lease => '0');
SELECT idem_reset();

-- a reason is cut
SELECT idem_fail('m', 'c', repeat('é', 20000), 'x'), idem_dead('n', 'c', repeat('x', 20000));
SELECT length(error), length(cause) FROM idem_attention;
SELECT idem_reset();

-- a correction stays listed if a process that took the old content may be the one that claims
SELECT idem_fail(id, 'c', 'timeout', '2 copies', NULL, fingerprint)
FROM (VALUES ('with', '\x02'::bytea), ('without', NULL)) v(id, fingerprint);
SELECT idem_age('10 s');
SELECT count(*) FROM idem_retry_take('c', lease => '0');
SELECT idem_fail(id, 'c', 'mismatch', '3 copies', NULL, fingerprint)
FROM (VALUES ('with', '\x03'::bytea), ('without', NULL)) v(id, fingerprint), generate_series(1, 2);
SELECT idem_settle(message_id, consumer, entry, 'adopt') FROM idem_attention WHERE reason = 'mismatch';
SELECT idem_age('20 s');
SELECT encode(body, 'escape') FROM idem_retry_take('c', lease => '0');
-- one of the two fails, and the other claims
SELECT idem_fail(id, 'c', 'timeout', NULL), idem_claim_retry(id, 'c') FROM unnest('{with,without}'::text[]) id;
SELECT message_id, reason, body_text, error FROM idem_attention ORDER BY 1;
SELECT idem_reset();

-- but not once the old content's try has been reported
SELECT idem_fail('m', 'c', 'timeout', '2 copies', NULL, '\x02'), idem_age('10 s');
SELECT count(*) FROM idem_retry_take('c', lease => '0');
SELECT idem_claim('m', 'c', '\x03'), idem_fail('m', 'c', 'mismatch', '3 copies', NULL, '\x03');
SELECT idem_settle('m', 'c', 'mismatch 03', 'adopt');
SELECT idem_fail('m', 'c', 'timeout', NULL), idem_age('20 s');
SELECT encode(body, 'escape') FROM idem_retry_take('c', lease => '0');
SELECT idem_claim_retry('m', 'c'), idem_claim('m', 'c', '\x03');
SELECT count(*) FROM idem_attention;
SELECT idem_reset();

-- nor if that try has released its claim, and the next one processes the correction
SELECT idem_fail('m', 'c', 'timeout', '2 copies'), idem_age('1 min');
SELECT count(*) FROM idem_retry_take('c');
SELECT idem_correct('m', 'c', '3 copies');
SELECT idem_claim_retry('m', 'c'), idem_release('m', 'c');
SELECT idem_fail('m', 'c', 'timeout', NULL, '{"$idem_existing": true}'), idem_age('5 min');
SELECT encode(body, 'escape') FROM idem_retry_take('c');
SELECT idem_claim_retry('m', 'c');
SELECT count(*) FROM idem_attention;
SELECT idem_reset();

-- the header of a report does not keep a new message with a body from being stored
SELECT idem_fail('m', 'c', 'timeout', '2 copies', '{"$idem_existing": true}');
SELECT message_id, body_text FROM idem_dead_letters;
SELECT idem_reset();

-- only the value true makes that header a report
SELECT marker, idem_fail(marker, 'c', 'timeout', NULL, jsonb_build_object('$idem_existing', marker::jsonb))
FROM unnest(ARRAY['true', 'false', '"yes"']) marker;
SELECT idem_reset();

-- NULL asks for a retry, as the default does
SELECT idem_fail('m', 'c', 'timeout', 'x', retry => NULL);
TABLE letters;
SELECT idem_reset();

-- a claim that was forgotten does not let its transaction fail a later attempt
SELECT idem_claim('m', 'c'), idem_forget('m', 'c'), (idem_begin('m', 'c')).outcome, idem_fail('m', 'c', 'timeout', 'x');

-- failing a message that has been processed writes nothing
SELECT idem_claim('m', 'c');
SELECT idem_fail('m', 'c', 'timeout', 'x'), pg_current_xact_id_if_assigned() IS NULL AS wrote_nothing;
SELECT idem_reset();

-- a mismatch stays open if a retry processed its content only before the message was forgotten
SELECT idem_fail('m', 'c', 'timeout', '3 copies', NULL, '\x03'), idem_claim_retry('m', 'c');
SELECT idem_forget('m', 'c'), idem_claim('m', 'c', '\x02');
SELECT idem_claim('m', 'c', '\x03'), idem_fail('m', 'c', 'mismatch', '3 copies', NULL, '\x03');
SELECT reason FROM idem_attention;
SELECT idem_forget('m', 'c'), idem_claim('m', 'c');
SELECT idem_fail('m', 'c', 'mismatch', '3 copies', NULL, '\x03');
SELECT reason FROM idem_attention;
SELECT idem_reset();

-- a retry closes the mismatch whose content it has processed
SELECT idem_claim('m', 'c', '\x02');
SELECT idem_claim('m', 'c', '\x03');
SELECT idem_forget('m', 'c');
SELECT idem_receive('m', 'c', '3 copies', NULL, '\x03');
SELECT count(*) AS open_mismatches FROM idem_quarantine WHERE dismissed_at IS NULL;
SELECT count(*) FROM idem_retry_take('c');
SELECT idem_claim_retry('m', 'c');
SELECT count(*) AS open_mismatches FROM idem_quarantine WHERE dismissed_at IS NULL;
SELECT idem_reset();

-- letters return in the order in which they were first stored, despite jitter and replays
SELECT count(idem_fail(md5(i::text), 'c', 'down', i::text::bytea)) FROM generate_series(1, 12) i;
CREATE FUNCTION one_by_one() RETURNS text LANGUAGE sql AS $$
	SELECT string_agg(encode(body, 'escape'), ' ') FROM generate_series(1, 12) i, idem_retry_take('c', i * 0 + 1, lease => '0') $$;
SELECT idem_age('10 s'), one_by_one();
SELECT idem_age('20 s'), one_by_one();
SELECT idem_replay('c'), one_by_one();

-- each replay leaves one decision
SELECT idem_replay('c', ARRAY[md5('1')]), idem_replay('c', ARRAY['x', 'y']);
SELECT message_id, action, changed FROM idem_resolution ORDER BY resolved_at;
SELECT idem_reset();

-- errors
\set VERBOSITY sqlstate
SELECT idem_fail('m', 'c', 'large', convert_to(repeat('x', 16 * 1024 * 1024 + 1), 'UTF8'));
SELECT idem_fail('m', 'c', NULL, 'x');
SELECT idem_fail('m', 'c', 'r', 'x', '[]');
SELECT idem_fail('m', 'c', 'r', 'x', NULL, '');
SELECT idem_retry_take('c', 0);
SELECT idem_retry_take('c', NULL);
SELECT idem_replay('misspelled');
SELECT idem_replay('c', ARRAY[NULL]::text[]);
SELECT count(*) FROM idem_retry_take('new', lease => '0');

-- a role acts only for its consumers, and needs no privileges on tables
CREATE ROLE regress_idem_retry;
SELECT idem_grant('regress_idem_retry', 'consumer');
SET ROLE regress_idem_retry;
SELECT idem_fail('m', 'own', 'r', 'x'), idem_claim_retry('m', 'own'), (SELECT count(*) FROM idem_retry_take('own', lease => '0'));
SELECT idem_fail('m', 'c', 'r', 'x');
SELECT idem_retry_take('c', lease => '0');
SELECT idem_claim_retry('m', 'c');
SELECT idem_replay('own');
RESET ROLE;

-- a copy's failure does not put a two-phase letter on the schedule
SELECT outcome FROM idem_begin('charge', 'c');
SELECT idem_dead_attempt('charge', 'c', 1, 'declined'), idem_fail('charge', 'c', 'again', 'x');
SELECT kind, due_at FROM idem_letter WHERE message_id = 'charge';

-- the payload of a settled letter is not retried in place of a missing body
SELECT idem_reset(), idem_dead('m', 'c', 'invalid', '"withdrawn"');
SELECT idem_settle('m', 'c', 'letter', 'forget');
SELECT idem_fail('m', 'c', 'timeout', NULL);
SELECT idem_replay('c');
SELECT message_id, payload FROM idem_retry_take('c', lease => '0');

DROP FUNCTION drain, one_by_one;
DROP VIEW letters;
DROP OWNED BY regress_idem_retry;
DROP EXTENSION idem_inbox;
DROP ROLE regress_idem_retry;
