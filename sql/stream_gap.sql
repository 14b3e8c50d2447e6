--
-- Without "after", a claim passes no position of a stream.
--
CREATE EXTENSION idem_inbox;
\pset format unaligned
\pset tuples_only on
SELECT idem_register('c');

-- a new stream begins at 0, so that nothing overtakes a first message whose work has failed
SELECT idem_claim_position('s', 3, 'c'), idem_complete();
\set VERBOSITY sqlstate
SELECT count(*), idem_complete() FROM idem_claim_positions('s', '{1,2}', 'c');
SELECT idem_dead_position('s', 1, 'c', 'invalid');
BEGIN ISOLATION LEVEL SERIALIZABLE;
SELECT idem_claim_position('s', 1, 'c');
ROLLBACK;
\set VERBOSITY default
SELECT idem_claim_position('from zero', 0, 'c'), idem_complete();

-- the hint: -1 begins anywhere
SELECT idem_claim_position('s', 3, 'c', after => -1), idem_complete();
SELECT idem_claim_position('s', 4, 'c', after => NULL), idem_complete();

-- the work for 5 fails, and no form lets 6 overtake it
BEGIN;
SELECT idem_claim_position('s', 5, 'c');
ROLLBACK;
SELECT idem_claim_position('s', 6, 'c'), idem_complete();
\set VERBOSITY sqlstate
SELECT idem_claim_position('s', 6, 'c', max_wait => '1 s'), idem_complete();
SELECT idem_claim_position_strict('s', 6, 'c'), idem_complete();
SELECT count(*), idem_complete() FROM idem_claim_positions('s', '{4,6}', 'c');
SELECT idem_dead_position('s', 6, 'c', 'invalid');
SELECT idem_claim_position('s', 6, 'c', after => -9223372036854775808), idem_complete();
SELECT idem_position('s', 'c');

-- the hint: the missing position comes first, or "after" names the previous message
SELECT idem_claim_position('s', 5, 'c'), idem_complete();
SELECT idem_claim_position('s', 6, 'c'), idem_complete();
SELECT idem_claim_position('s', 9, 'c', after => 6), idem_complete();
SELECT idem_claim_position('s', 2, 'c');

-- a batch shows its own gaps, and an import may leave one
BEGIN;
SELECT * FROM idem_claim_positions('s', '{9,10,12}', 'c');
SELECT idem_complete();
COMMIT;
SELECT idem_import_position('s', 70, 'c');
DROP EXTENSION idem_inbox;
