--
-- idem_causes reads each failure once, whatever the statistics say
--
CREATE EXTENSION idem_inbox;
\pset format unaligned
\pset tuples_only on

-- these statistics say that a page of consumers has no rows
BEGIN;
SELECT count(idem_register('unseen'));
ROLLBACK;
ANALYZE idem_consumer;
SELECT count(idem_fail('m', 'c' || i, 'bug', 'x')),
	   count(idem_unsent_fail(idem_enqueue('c' || i, 'q', 'x'), 'bug'))
FROM generate_series(1, 100) i;
SELECT count(idem_register('healthy'));

-- how many rows each step of the plan has returned or rejected, at most
CREATE FUNCTION most_rows(query text) RETURNS numeric LANGUAGE plpgsql AS $$
DECLARE
	plan jsonb;
BEGIN
	EXECUTE 'EXPLAIN (ANALYZE, FORMAT JSON) ' || query INTO plan;
	RETURN max((step -> 'Actual Loops')::numeric * ((step -> 'Actual Rows')::numeric +
			   coalesce((step -> 'Rows Removed by Filter')::numeric, 0) +
			   coalesce((step -> 'Rows Removed by Join Filter')::numeric, 0)))
	FROM jsonb_path_query(plan, 'strict $.** ? (exists (@."Actual Loops"))') step;
END $$;

SELECT condition, most_rows('SELECT * FROM idem_causes WHERE ' || condition) < 1000
FROM unnest(ARRAY['true', $$entry = 'letter'$$, $$entry = 'unsent'$$, $$consumer = 'c7'$$]) condition;
SELECT entry, cause, count(*), sum(messages) FROM idem_causes GROUP BY 1, 2 ORDER BY 1, 2;
SELECT count(*) FROM idem_causes WHERE consumer = 'healthy';

DROP FUNCTION most_rows;
DROP EXTENSION idem_inbox;
