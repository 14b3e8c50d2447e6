/* idem_test--1.0.sql */

\echo Use "CREATE EXTENSION idem_test" to load this file. \quit

-- Stop this session's next claim at a point, until the advisory lock is free:
-- 'peek': it has looked into a filter without locking that,
-- 'row': it has found an entry in a sealed generation and will read its row,
-- 'looked': it found nothing,
-- 'abandoned': it has found what an abandoned attempt has left,
-- 'renew': it has found a record that it will renew,
-- 'view': it is about to insert under the view it has just read again,
-- 'placeholder': the record is missing yet.
CREATE FUNCTION idem_test_stop_at(point text, key bigint) RETURNS void
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE STRICT;

-- Make this session's claims linger at those points at random, up to so many
-- microseconds.
CREATE FUNCTION idem_test_linger(microseconds int) RETURNS void
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE STRICT;

-- Stop this session between a generation's index and the row it points to, the
-- nth one that it reads.
CREATE FUNCTION idem_test_stop_at_row(generation regclass, key bigint, nth int DEFAULT 1)
	RETURNS void
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE STRICT;

-- The sealed generation's filter is built.
CREATE PROCEDURE idem_test_filter(tries int DEFAULT 3000)
LANGUAGE plpgsql AS $$
BEGIN
	FOR i IN 1 .. tries LOOP
		EXIT WHEN EXISTS (SELECT FROM idem_filter_rows() WHERE state = 'ready');
		PERFORM idem_maintain();
		COMMIT;
	END LOOP;
END
$$;

-- What the generations hold, placeholders included, and as a fourth what is
-- kept longer.
CREATE VIEW idem_test_rows AS
	SELECT generation, message_id,
		   CASE
			   WHEN completed_at IS NULL THEN 'in progress'
			   WHEN completed_at = '-infinity' THEN 'placeholder'
			   WHEN completed_at = 'infinity' THEN 'abandoned'
			   ELSE 'completed'
		   END AS row
	FROM (SELECT 1 AS generation, * FROM idem_generation_1
		  UNION ALL
		  SELECT 2, * FROM idem_generation_2
		  UNION ALL
		  SELECT 3, * FROM idem_generation_3
		  UNION ALL
		  SELECT 4, * FROM idem_kept) r
	ORDER BY message_id, generation;
