-- Attempt numbers go on, whatever becomes of an attempt.
CREATE EXTENSION idem_inbox;
CREATE VIEW records AS
	SELECT message_id, state, attempt, completed_at IS NULL AS unfinished, result FROM idem_inbox;

-- the token, and none without a claim
SELECT * FROM idem_begin('m-1', 'mail');
SELECT * FROM idem_begin('m-1', 'mail');
SELECT * FROM idem_begin('m-1', 'mail', lease => '1 hour');
BEGIN;
SELECT outcome, attempt FROM idem_begin('m-2', 'mail'), idem_begin('m-3', 'mail') AS other (o, a);
ROLLBACK;

-- a call for each column
SELECT (idem_begin('columns', 'mail')).*;

-- abandoned: no record any more, but its number
SELECT idem_takeover('m-1', 'mail', '1 hour');
SELECT idem_abandon('m-1', 'mail', attempt => 2);
SELECT * FROM records WHERE message_id = 'm-1';
SELECT state, received_at IS NOT NULL AS received, completed_at, attempt, lease_until, fingerprint, result
FROM idem_status('m-1', 'mail');
SELECT idem_seen('m-1', 'mail'), idem_result('m-1', 'mail'), idem_takeover('m-1', 'mail'),
	   idem_abandon('m-1', 'mail'), idem_forget('m-1', 'mail'), idem_settle('m-1', 'mail', 'attempt 1', 'abandon');
SELECT message_id FROM idem_takeover_next('mail', 10) WHERE message_id = 'm-1';
SELECT message_id FROM idem_attention WHERE message_id = 'm-1';
\set VERBOSITY sqlstate
SELECT idem_complete('m-1', 'mail', attempt => 2);
SELECT idem_extend('m-1', 'mail', '1 hour', attempt => 2);
\set VERBOSITY default
SELECT * FROM idem_begin('m-1', 'mail', '\x01');
SELECT idem_complete('m-1', 'mail', attempt => 1);
SELECT idem_complete('m-1', 'mail', '"sent"', attempt => 3);

-- forgotten, whatever its state; the content is forgotten, too
SELECT idem_forget('m-1', 'mail');
SELECT * FROM records WHERE message_id = 'm-1';
SELECT * FROM idem_begin('m-1', 'mail', '\x02');
SELECT idem_forget('m-1', 'mail');

-- claimed in one transaction, it has the next number
BEGIN;
SELECT idem_claim('m-1', 'mail', '\x03');
SELECT * FROM idem_claims();
SELECT idem_finish('"done"'::jsonb);
COMMIT;
SELECT * FROM records WHERE message_id = 'm-1';
SELECT idem_complete('m-1', 'mail', attempt => 4);
SELECT idem_claim('m-1', 'mail', '\x04'), idem_claim('m-1', 'mail', '\x03');
-- what comes after a claim in its transaction is not that claim
SELECT idem_forget('m-1', 'mail');
BEGIN;
SELECT idem_claim('m-1', 'mail');
SELECT idem_forget('m-1', 'mail');
SELECT idem_finish('"none"'::jsonb);
SELECT * FROM idem_begin('m-1', 'mail');
SELECT idem_finish('"none"'::jsonb);
COMMIT;
SELECT * FROM records WHERE message_id = 'm-1';

-- in a batch, and imported
SELECT idem_begin('b-' || i, 'mail'), idem_abandon('b-' || i, 'mail') FROM generate_series(1, 3) i;
SELECT * FROM idem_claim_many('{b-0,b-1,b-2,b-1,b-4}', 'mail');
SELECT idem_import('b-3', 'mail', '2020-01-01'), idem_import('b-3', 'mail');
SELECT * FROM records WHERE message_id::text LIKE 'b-%' ORDER BY message_id;

-- a claim without a number is deleted
SELECT idem_claim('plain', 'mail');
SELECT idem_forget('plain', 'mail');
SELECT count(*) FROM idem_record WHERE message_id = 'plain';

--
-- Packing keeps the number
--
SELECT idem_begin('p-' || i, 'mail'), i = 1 AND idem_abandon('p-' || i, 'mail') AS abandoned FROM generate_series(1, 2) i;
CALL test.pack();
SELECT * FROM idem_begin('p-1', 'mail');
SELECT idem_abandon('p-1', 'mail', 2), idem_abandon('p-2', 'mail');
CALL test.pack();
SELECT * FROM idem_begin('p-1', 'mail');
SELECT * FROM idem_begin('p-2', 'mail');
SELECT idem_complete('p-2', 'mail', attempt => 2);
CALL test.pack();
SELECT idem_forget('p-2', 'mail');
CALL test.pack();
SELECT idem_claim('p-2', 'mail');
SELECT * FROM records WHERE message_id::text LIKE 'p-%' ORDER BY message_id;

-- A record without attempts is at no attempt, not at attempt 0.
SELECT idem_claim('plain', 'mail');
SELECT idem_complete('plain', 'mail', attempt => 0);

DROP VIEW records;
DROP EXTENSION idem_inbox;
