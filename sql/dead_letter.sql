--
-- A dead letter may be the only copy of a message
--
CREATE EXTENSION idem_inbox;
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE VIEW open_entries AS
	SELECT message_id::text, reason, deliveries, error, payload FROM idem_attention ORDER BY 1, 2, 5;
CREATE VIEW letters AS
	SELECT message_id::text, consumer, payload, settled_at IS NOT NULL AS settled FROM idem_dead_letters ORDER BY 1, 3;
CREATE PROCEDURE pass(days int) LANGUAGE plpgsql AS $$
BEGIN
	FOR i IN 1..days LOOP
		PERFORM idem_age('1 day');
		COMMIT;
		PERFORM idem_maintain();
		COMMIT;
	END LOOP;
END
$$;

-- a mismatch keeps reason and payload, also when it is delivered again
SELECT idem_claim('m', 'c', '\x01');
SELECT idem_claim('m', 'c', '\x02'), idem_dead('m', 'c', 'other content', '2');
SELECT idem_claim('m', 'c', '\x02'), idem_dead('m', 'c', 'still other content');
TABLE open_entries;

-- no content overwrites another, in whatever order the calls arrive
SELECT idem_claim('m', 'c', '\x03'), idem_claim('m', 'c', '\x04');
SELECT idem_dead('m', 'c', 'third', '3'), idem_dead('m', 'c', 'third again', '3'), idem_dead('m', 'c', 'fourth', '4');
TABLE open_entries;

-- a processed message without an open mismatch is no dead letter
SELECT bool_and(idem_settle('m', 'c', entry, 'dismiss')) FROM idem_attention WHERE message_id = 'm';
SELECT idem_dead('m', 'c', 'late');
TABLE letters;
SELECT idem_reset();

-- after a mismatch was rolled back, a payload is refused unless it is known to be a copy, also of a packed record
SELECT idem_claim('m', 'c', idem_fingerprint('1'::jsonb)), idem_claim('bare', 'c');
BEGIN;
SELECT idem_claim('m', 'c', idem_fingerprint('2'::jsonb));
ROLLBACK;
SELECT idem_dead('m', 'c', 'mismatch', '2');
\echo :SQLSTATE
SELECT idem_dead('m', 'c', 'late', '1'), idem_dead('bare', 'c', 'late', '2');
SELECT idem_pack() >= 0;
SELECT idem_dead('m', 'c', 'mismatch', '2');

-- the hint's call keeps it
SELECT idem_fail('m', 'c', 'mismatch', '2', NULL, idem_fingerprint('2'::jsonb));
SELECT reason, body_text FROM idem_attention;
SELECT idem_reset();

-- a side effect that can never succeed
SELECT idem_begin('e', 'c', lease => '0');
SELECT idem_dead('e', 'c', 'wrong function');
SELECT idem_takeover('e', 'c', '1 hour');
SELECT idem_dead_attempt('e', 'c', 1, 'stale');
SELECT idem_dead_attempt('e', 'c', 2, NULL);
SELECT idem_dead_attempt('unknown', 'c', 1, 'never begun');
SELECT idem_dead_attempt('e', 'c', 2, 'no such address', '{"to": "x"}');
SELECT idem_dead_attempt('e', 'c', 2, 'repeated', '{}');
SELECT outcome FROM idem_begin('e', 'c');
TABLE open_entries;

-- only settled entries expire, counting from when they were settled
SELECT idem_dead('dead', 'c', 'poison', '"body"'), idem_dead_position('s', 0, 'c', 'poison', '0');
SELECT idem_claim('m', 'c', '\x01'), idem_claim('m', 'c', '\x02');
CALL pass(70);
TABLE open_entries;
SELECT idem_settle('dead', 'c', 'letter', 'forget'), idem_settle('m', 'c', 'mismatch 02', 'dismiss');
CALL pass(27);
TABLE letters;
CALL pass(30);
TABLE letters;
SELECT (SELECT count(*) FROM idem_quarantine) + count(*) FROM idem_letter;

-- removing the consumer settles the rest
CALL idem_unregister('c', unfinished => true);
TABLE letters;
CALL pass(60);
SELECT (SELECT count(*) FROM idem_quarantine) + count(*) FROM idem_letter;

-- no unsettled payload is overwritten: not after a mismatch that was rolled
-- back, nor after the record was forgotten
SELECT idem_claim('j', 'd', '\x01');
SELECT idem_claim('j', 'd', '\x02'), idem_dead('j', 'd', 'reused', '"two"');
BEGIN;
SELECT idem_claim('j', 'd', '\x03');
ROLLBACK;
SELECT idem_dead('j', 'd', 'reused', '"three"'), idem_dead('j', 'd', 'reused', '"three"');
SELECT idem_dead('j', 'd', 'reused', '[4]'), idem_dead('p', 'd', 'poison', '"first"');
CALL pass(20);
SELECT idem_forget('p', 'd');
SELECT idem_dead('p', 'd', 'poison', '"second"');
TABLE letters;

DROP VIEW open_entries, letters;
DROP PROCEDURE pass;
DROP EXTENSION idem_inbox;
