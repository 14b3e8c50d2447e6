--
-- idem_settle() acts on one entry of idem_attention
--
CREATE EXTENSION idem_inbox;
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE VIEW entries AS SELECT message_id::text, entry, state FROM idem_attention ORDER BY 1, 2;

-- dismissing every mismatch, twice, leaves the unsent messages of the same id
BEGIN;
SELECT idem_claim('m', 'c', '\x01'), idem_send('q', 'paid') IS NOT NULL;
COMMIT;
SELECT idem_claim('m', 'c', '\x02'), idem_claim('m', 'c', '\x03'), idem_age('2 hours');
SELECT resolve FROM idem_attention ORDER BY entry;
SELECT idem_settle('m', 'c', 'mismatch 02', 'dismiss'), idem_settle('m', 'c', 'mismatch 02', 'dismiss');
TABLE entries;
SELECT idem_settle('m', 'c', 'mismatch 03', 'dismiss'), idem_claim('m', 'c');
SELECT idem_settle('m', 'c', 'letter', 'forget'), idem_settle('m', 'c', 'unsent', 'replay');
TABLE entries;
SELECT idem_settle('m', 'c', 'unsent', 'discard'), idem_settle('m', 'c', 'unsent', 'dismiss');

-- a replayed letter is processed once, by a retry or from the broker
SELECT idem_dead(id, 'c', 'bug', '1') FROM unnest('{a,b,c,d}'::text[]) id;
SELECT idem_settle('a', 'c', 'letter', 'replay'), idem_settle('b', 'c', 'letter', 'replay');
TABLE entries;
SELECT idem_claim_retry('a', 'c'), idem_claim('a', 'c'), idem_claim('b', 'c'), idem_claim_retry('b', 'c');
SELECT idem_settle('a', 'c', 'letter', 'replay'), idem_settle('a', 'c', 'letter', 'forget'), idem_claim('a', 'c');
SELECT idem_settle('c', 'c', 'letter', 'forget'), idem_claim('c', 'c');
SELECT idem_settle('d', 'c', 'letter', 'dismiss'), idem_claim('d', 'c');

-- a dismissed letter is never processed, even if it admitted a copy
SELECT idem_fail('replayed', 'c', 'bug', 'x', NULL, '\x01'), idem_settle('replayed', 'c', 'letter', 'replay');
SELECT idem_fail('bare', 'c', 'bug', NULL), idem_receive('received', 'c', 'x');
SELECT idem_settle('replayed', 'c', 'letter', 'dismiss'), idem_settle('bare', 'c', 'letter', 'dismiss'),
	   idem_settle('received', 'c', 'letter', 'dismiss');
SELECT idem_claim(id, 'c'), idem_claim_retry(id, 'c') FROM unnest('{replayed,bare,received}'::text[]) id;
SELECT idem_claim('replayed', 'c', '\x02'), idem_settle('replayed', 'c', 'mismatch 02', 'dismiss');
SELECT message_id, settled_as FROM idem_dead_letters ORDER BY 1;

-- an attempt's statement does not reach its successor
SELECT idem_begin('e', 'c', lease => '0');
SELECT resolve FROM idem_attention;
SELECT idem_takeover('e', 'c', '0'), idem_settle('e', 'c', 'attempt 1', 'complete'), idem_settle('e', 'c', 'attempt 2', 'abandon');
SELECT idem_begin('e', 'c', lease => '0'), idem_settle('e', 'c', 'attempt 3', 'complete'), idem_settle('e', 'c', 'attempt 3', 'abandon');
SELECT message_id, action, changed FROM idem_resolution WHERE message_id = 'e' ORDER BY resolved_at;

-- errors
SELECT idem_begin('f', 'c'), idem_dead_attempt('f', 'c', 1, 'refused'), idem_dead_position('s', 0, 'c', 'poison');
SELECT resolve FROM idem_attention ORDER BY message_id;
SELECT idem_settle('f', 'c', 'letter', 'replay');
SELECT idem_settle('s@0', 'c', 'letter', 'forget');
SELECT idem_settle('f', 'c', 'letter', 'complete');
SELECT idem_settle('f', 'c', 'mismatch ', 'dismiss');
SELECT idem_settle('f', 'c', NULL, 'dismiss');
SELECT idem_settle('f', 'unknown', 'letter', 'dismiss');
SELECT idem_settle('f', 'c', 'letter', 'forget'), idem_settle('s@0', 'c', 'letter', 'dismiss'), idem_begin('f', 'c', lease => '1 hour');
TABLE entries;

-- running the column resolve changes nothing, whatever the entry is
SELECT idem_reset();
SELECT idem_begin(id, 'c', lease => '0') FROM unnest('{effect:e,payment,refused}'::text[]) id;
SELECT idem_dead_attempt('refused', 'c', 1, 'refused'), idem_dead_position('s', 0, 'c', 'poison'), idem_dead('bare', 'c', 'bug'),
	   idem_fail('m', 'c', 'bug', 'x', NULL, '\x01', false), idem_claim('m', 'c', '\x02');
BEGIN;
SELECT idem_claim('sender', 'c'), idem_unsent_fail(idem_send('q', ''), 'refused', false);
COMMIT;
SELECT resolve FROM idem_attention ORDER BY message_id::text, entry \gexec
TABLE entries;
SELECT count(*) FROM idem_resolution;

DROP VIEW entries;
DROP EXTENSION idem_inbox;
