--
-- A redelivery is a duplicate, whatever "after" is
--
CREATE EXTENSION idem_inbox;
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on

SELECT idem_claim_position('s', version, 'c', after => version - 1) FROM generate_series(0, 5) version;
SELECT DISTINCT idem_claim_position('s', p, 'c', after)
FROM unnest('{0,3,5}'::int[]) p, unnest('{NULL,-9,-1,0,3,5,99}'::int[]) after;
SELECT idem_dead_position('s', 5, 'c', 'late', after => 5);
SELECT idem_claim_position_strict('s', 5, 'c', after => 5);

-- a poll that overlaps the last one
SELECT * FROM idem_claim_positions('s', '{4,5,6}', 'c', after => idem_position('s', 'c'));
SELECT * FROM idem_claim_positions('s', '{5,9}', 'c', after => 7);

-- a new position must still follow it
SELECT idem_claim_position('s', 7, 'c', after => 7);
SELECT idem_claim_position('s', 7, 'c', after => -2);
SELECT * FROM idem_claim_positions('s', '{6,7,9}', 'c', after => 7);
SELECT idem_position('s', 'c');

DROP EXTENSION idem_inbox;
