--
-- The Bloom filters of history
--
CREATE EXTENSION idem_inbox;
-- records with holes, so that there are ids which no record has
SELECT count(*) FROM idem_claim_many(ARRAY(SELECT 'm-' || 2 * i FROM generate_series(1, 5000) i), 'mail')
WHERE outcome = 'claimed';
SELECT idem_register('other');
-- Whether a lookup gets past the filters, and reads a block of records.
CREATE FUNCTION passes(consumer text, id anyelement) RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	blocks CONSTANT regclass := 'idem_history_block_pkey';
	before CONSTANT bigint := pg_stat_get_xact_blocks_fetched(blocks);
BEGIN
	PERFORM idem_seen(id, consumer);
	RETURN pg_stat_get_xact_blocks_fetched(blocks) > before;
END $$;
SELECT passes('mail', text 'm-2');

-- 16 bits for a key
SELECT idem_pack();
SELECT sum(pg_column_size(f.*)) / 1000 AS kilobytes FROM idem_history_filter f;

-- nothing that is there is denied
SELECT * FROM idem_check();
SELECT count(*) FROM generate_series(1, 5000) i WHERE NOT idem_seen('m-' || 2 * i, 'mail');
SELECT passes('mail', text 'm-2');
SELECT outcome, count(*)
FROM idem_claim_many(ARRAY(SELECT 'm-' || i FROM generate_series(1, 400) i), 'mail') GROUP BY 1 ORDER BY 1;

-- few other keys pass
CREATE TABLE passed AS
	SELECT id FROM generate_series(1, 5000) i, concat('m-', 2 * i + 1) id WHERE i > 200 AND passes('mail', id);
SELECT count(*) BETWEEN 1 AND 15 AS few FROM passed;
-- and a false positive is no duplicate
SELECT DISTINCT idem_claim(id, 'mail') FROM passed;
-- the same id of another consumer is another key
SELECT count(*) <= 15 AS few FROM generate_series(1, 5000) i WHERE passes('other', 'm-' || 2 * i);

-- no id passes that sorts after all of them
SELECT count(*) FROM generate_series(1, 5000) i WHERE passes('mail', 'n-' || i);

-- the session finds the rows again after they have moved
CREATE VIEW seen AS
	SELECT count(*) FILTER (WHERE idem_seen('m-' || 2 * i, 'mail')) AS seen,
		   count(*) FILTER (WHERE NOT passes('mail', 'm-' || 2 * i + 1)) > 490 AS filtered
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
SELECT count(*) FROM idem_history_filter;
TABLE seen;

DROP VIEW seen;
DROP TABLE passed;
DROP FUNCTION passes;
DROP EXTENSION idem_inbox;
