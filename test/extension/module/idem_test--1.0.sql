/* idem_test--1.0.sql */

\echo Use "CREATE EXTENSION idem_test" to load this file. \quit

-- Stop this session's next claim at a point, until the advisory lock is free:
-- 'row': it has found an index entry and will read its row,
-- 'table': the table has no committed row, and it will look at the filters,
-- 'history': a filter admits the key, and it will search under one snapshot,
-- 'looked': it found nothing,
-- 'abandoned': it has found what an abandoned attempt has left,
-- 'renew': it has found a record that it will renew,
-- 'insert': it has a transaction id and is about to write.
CREATE FUNCTION idem_test_stop_at(point text, key bigint) RETURNS void
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE STRICT;

-- Make this session's claims linger at those points at random, up to so many
-- microseconds.
CREATE FUNCTION idem_test_linger(microseconds int) RETURNS void
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE STRICT;

-- Stop this session between a table's index and the row it points to, the
-- nth one that it reads.
CREATE FUNCTION idem_test_stop_at_row(relation regclass, key bigint, nth int DEFAULT 1)
	RETURNS void
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE STRICT;

-- The rows of idem_record, including those that the view idem_inbox hides.
CREATE VIEW idem_test_rows AS
	SELECT message_id, attempt,
		   CASE
			   WHEN completed_at IS NULL THEN 'in progress'
			   WHEN completed_at < 'infinity' THEN 'completed'
			   WHEN attempt IS NULL THEN 'forgotten'
			   ELSE 'abandoned'
		   END AS row
	FROM idem_record
	ORDER BY message_id;
