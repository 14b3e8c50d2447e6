--
-- idem_check() reports each record once, also in segments that exceed its batches
--
CREATE EXTENSION idem_inbox;
\pset format unaligned
\pset tuples_only on

CREATE VIEW problems AS
	SELECT regexp_replace(problem, '\d+', 'N'), count(*), count(DISTINCT message_id) AS ids
	FROM idem_check() GROUP BY 1 ORDER BY 1;
CREATE TABLE segment (LIKE idem_history_segment);
CREATE TABLE block (LIKE idem_history_block);
CREATE TABLE filter (LIKE idem_history_filter);

-- Packs the ids as a segment, and takes that out of the history, as a partial restore could.
CREATE PROCEDURE set_aside(first int, last int) LANGUAGE plpgsql AS $$
BEGIN
	PERFORM idem_import(i, 'c') FROM generate_series(first, last) i;
	COMMIT;
	CALL test.pack();
	WITH s AS (DELETE FROM idem_history_segment RETURNING *) INSERT INTO segment TABLE s;
	WITH b AS (DELETE FROM idem_history_block RETURNING *) INSERT INTO block TABLE b;
	WITH f AS (DELETE FROM idem_history_filter RETURNING *) INSERT INTO filter TABLE f;
END
$$;

-- 100 ids are in three segments, and 400 more in two
CALL set_aside(1, 5000);
CALL set_aside(4501, 5200);
CALL set_aside(4901, 5000);
INSERT INTO idem_history_segment TABLE segment;
INSERT INTO idem_history_block TABLE block;
INSERT INTO idem_history_filter TABLE filter;
TABLE problems;

-- the two newer segments are in a group, which the first is not part of
BEGIN;
INSERT INTO idem_history_segment (segment_id, filter_keys, lowest_id, highest_id, packed_at)
SELECT max(segment_id) + 1, 0, min(lowest_id), max(highest_id), now() FROM segment;
UPDATE idem_history_segment SET parent_id = (SELECT max(segment_id) + 1 FROM segment) WHERE records < 5000;
TABLE problems;
ROLLBACK;

-- a filter denies all records of the first segment
BEGIN;
UPDATE idem_history_segment SET lowest_id = 0, highest_id = 0 WHERE records = 5000;
TABLE problems;
ROLLBACK;

DROP VIEW problems;
DROP PROCEDURE set_aside;
DROP TABLE segment, block, filter;
DROP EXTENSION idem_inbox;
