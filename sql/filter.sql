--
-- The Bloom filters of history
--
CREATE EXTENSION idem_inbox;
-- records with holes, so that there are ids which no record has
SELECT count(*) FROM idem_claim_many(ARRAY(SELECT 'm-' || 2 * i FROM generate_series(1, 5000) i), 'mail')
WHERE outcome = 'claimed';
SELECT idem_register('other');
SELECT * FROM idem_filter_rows();
SELECT idem_filter_denies(2, 'mail', 'm-1');

-- history stands in the place of generation 2, with 16 bits for a key
SELECT idem_pack();
SELECT * FROM idem_filter_rows();
SELECT g, idem_filter_denies(g, 'mail', 'm-1') FROM generate_series(1, 3) g;
SELECT idem_filter_denies(0, 'mail', 'm-1');

-- nothing that is there is denied
SELECT * FROM idem_check();
SELECT count(*) FROM generate_series(1, 5000) i WHERE idem_filter_denies(2, 'mail', 'm-' || 2 * i);
SELECT outcome, count(*)
FROM idem_claim_many(ARRAY(SELECT 'm-' || i FROM generate_series(1, 400) i), 'mail') GROUP BY 1 ORDER BY 1;

-- few other keys pass; the same id of another consumer is another key
CREATE TABLE passed AS
	SELECT id FROM generate_series(1, 5000) i, concat('m-', 2 * i) id WHERE NOT idem_filter_denies(2, 'other', id);
SELECT count(*) BETWEEN 1 AND 15 AS few FROM passed;
-- and a false positive is no duplicate
SELECT DISTINCT idem_claim(id, 'other') FROM passed;

-- no id passes that sorts after all of them
SELECT count(*) FROM generate_series(1, 5000) i WHERE NOT idem_filter_denies(2, 'mail', 'n-' || i);

-- the session finds the rows again after they have moved
CREATE VIEW seen AS
	SELECT count(*) FILTER (WHERE idem_seen('m-' || 2 * i, 'mail')) AS seen,
		   count(*) FILTER (WHERE idem_filter_denies(2, 'mail', 'm-' || 2 * i + 1)) > 490 AS filtered
	FROM generate_series(1, 500) i;
UPDATE idem_history_filter SET part = part WHERE part = 0;
TABLE seen;
VACUUM FULL idem_history_filter, idem_history_block, idem_history_segment, idem_ring;
TABLE seen;
CLUSTER idem_history_filter USING idem_history_filter_pkey;
REINDEX TABLE CONCURRENTLY idem_history_filter;
TABLE seen;

-- filters expire with their records
CALL test.maintain('15 days');
SELECT * FROM idem_filter_rows();
TABLE seen;

DROP VIEW seen;
DROP TABLE passed;
DROP EXTENSION idem_inbox;
