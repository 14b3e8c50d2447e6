--
-- Mistakes in ids and attempt numbers
--
CREATE EXTENSION idem_inbox;
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on

BEGIN;
SELECT outcome FROM idem_claim_many(ARRAY['\x6d'], 'c');
SAVEPOINT s;
SELECT idem_release('m', 'c');
ROLLBACK TO s;
SELECT idem_release('\x6d', 'c');
-- without an open claim, that mistake loses nothing
SELECT idem_release('m', 'c');
COMMIT;

SELECT count(idem_begin(id, 'c', lease => '0')) FROM unnest('{first,named,positional,resolved}'::text[]) id;
SELECT min(idem_takeover(id, 'c')) FROM unnest('{named,positional,resolved}'::text[]) id;
SELECT idem_complete('first', 'c'), idem_complete('named', 'c', attempt => 2), idem_settle('resolved', 'c', 'attempt 2', 'complete');
SELECT idem_complete('positional', 'c', '1');
SELECT idem_complete('positional', 'c', '1', attempt => 2);
SELECT idem_complete('positional', 'c');

-- a one-transaction claim inherits an attempt number, but needs no fence
SELECT idem_forget('named', 'c');
SELECT idem_claim('named', 'c'), idem_complete('named', 'c');

DROP EXTENSION idem_inbox;
