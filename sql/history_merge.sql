--
-- Merging bounds the number of filters that a claim probes
--
CREATE EXTENSION idem_inbox;
-- Whether a lookup gets past the filters, and reads a block of records.
CREATE FUNCTION passes(consumer text, id anyelement) RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
	blocks CONSTANT regclass := 'idem_history_block_pkey';
	before CONSTANT bigint := pg_stat_get_xact_blocks_fetched(blocks);
BEGIN
	PERFORM idem_seen(id, consumer);
	RETURN pg_stat_get_xact_blocks_fetched(blocks) > before;
END $$;
\pset format unaligned
\pset tuples_only on
CREATE VIEW tree AS
	SELECT count(*) FILTER (WHERE parent_id IS NULL) AS roots, count(records) AS segments,
		   sum(records) AS records, count(*) - count(records) AS groups,
		   (SELECT count(*) FROM idem_history_filter WHERE segment_id NOT IN (SELECT segment_id FROM idem_history_segment)) +
		   (SELECT count(*) FROM idem_check()) AS problems
	FROM idem_history_segment;
CREATE FUNCTION claim(first int, last int) RETURNS bigint LANGUAGE sql AS $$
	SELECT count(*) FROM idem_claim_many(ARRAY(SELECT md5(i::text)::uuid FROM generate_series(first, last) i), 'c')
	WHERE outcome = 'claimed'
$$;

-- a segment every six hours
DO $$
BEGIN
	FOR i IN 0..47 LOOP
		ASSERT claim(i * 300 + 1, i * 300 + 300) = 300;
		COMMIT;
		CALL test.pack();
		CALL test.maintain('6 hours');
		ASSERT (SELECT count(*) FROM idem_history_segment WHERE parent_id IS NULL) <= 9;
	END LOOP;
END
$$;
TABLE tree;
SELECT claim(1, 14400);
SELECT count(*) < 20 FROM generate_series(-2000, -1) i WHERE passes('c', md5(i::text)::uuid);

-- a record below a group is forgotten, and claimed again
SELECT idem_forget(md5('1')::uuid, 'c'), idem_forget(md5('2')::uuid, 'c'), claim(2, 3);
SELECT idem_pack();
TABLE tree;
SELECT idem_seen(md5('1')::uuid, 'c'), claim(2, 3);

-- groups go with their segments
CALL test.maintain('8 days 1 hour');
TABLE tree;
CALL test.maintain('5 days');
TABLE tree;
SELECT claim(13501, 14400);
CALL test.maintain('3 days');
TABLE tree;

-- tiny segments, as after frequent calls of idem_pack(), are combined
DO $$
BEGIN
	FOR i IN 1..70 LOOP
		PERFORM claim(i, i);
		COMMIT;
		CALL test.pack();
	END LOOP;
END
$$;
TABLE tree;
CALL test.maintain();
TABLE tree;
SELECT claim(1, 70);

-- Ids only grow, even after the newest segment is gone, and whatever the clock says.
SELECT max(segment_id) AS highest FROM idem_history_segment \gset
SELECT idem_reset();
SELECT claim(1, 1);
SELECT idem_pack();
SELECT segment_id - :highest BETWEEN 1 AND 2 ^ 24 FROM idem_segments;
UPDATE idem_ring SET last_segment_id = 9000000000000000;
SELECT idem_reset();
SELECT claim(1, 1);
SELECT idem_pack();
SELECT segment_id > 9000000000000000, segment_id = last_segment_id, packed_records FROM idem_segments, idem_ring;

-- A group is limited in bytes, because its filter is built from all its blocks.
SELECT idem_reset();
DO $$
BEGIN
	FOR i IN 0..3 LOOP
		PERFORM claim(i * 300 + 1, i * 300 + 300);
		COMMIT;
		CALL test.pack();
	END LOOP;
END
$$;
UPDATE idem_history_segment SET bytes = 300000000;
CALL test.maintain();
TABLE tree;
UPDATE idem_history_segment SET bytes = 200000000;
CALL test.maintain();
TABLE tree;

--
-- Groups of ordered ids need no filter, even if neighbors overlap
--
SELECT idem_reset();
CREATE FUNCTION ordered(i int) RETURNS uuid LANGUAGE sql
	RETURN (lpad(to_hex(i), 12, '0') || left(md5(i::text), 20))::uuid;
DO $$
BEGIN
	FOR i IN 0..63 LOOP
		-- every third id arrives half a segment late
		PERFORM idem_claim(ordered(2 * (j + (j % 3 > 0)::int * 150)), 'c')
		FROM generate_series(i * 300, i * 300 + 299) j;
		COMMIT;
		CALL test.pack();
		CALL test.maintain('4 hours');
	END LOOP;
END
$$;
TABLE tree;
SELECT max(filter_keys) FROM idem_history_segment WHERE records IS NULL;
SELECT idem_claim(message_id::uuid, 'c') AS outcome, count(*) FROM idem_inbox GROUP BY 1;
SELECT count(*) < 20 FROM generate_series(1, 38400, 10) i WHERE passes('c', ordered(i));
SELECT idem_forget(ordered(600), 'c');
SELECT idem_pack(), idem_seen(ordered(600), 'c'), idem_accept_load();
TABLE tree;

-- random ids that follow get a filter again
DO $$
BEGIN
	FOR i IN 0..3 LOOP
		PERFORM claim(i * 300 + 1, i * 300 + 300);
		COMMIT;
		CALL test.pack();
		CALL test.maintain();
	END LOOP;
END
$$;
SELECT max(filter_keys) FROM idem_history_segment WHERE records IS NULL;
CALL test.maintain('15 days');
TABLE tree;
DROP FUNCTION ordered;

--
-- With little memory, a pass takes several steps, each with its own segment
--
SELECT idem_reset();
SET maintenance_work_mem = '1MB';
SELECT claim(1, 20000);
SELECT idem_age('1 hour');
SELECT idem_maintain();
SELECT next_step, age FROM idem_generation WHERE role = 'current';
SELECT count(*) BETWEEN 10000 AND 19000 FROM idem_record;
SELECT claim(1, 20000);
CALL test.maintain();
SELECT segments > 3, records, problems FROM tree;
SELECT claim(1, 30000);
SELECT idem_pack();
SELECT records, problems FROM tree;

-- a filter that exceeds the memory is built in slices
SELECT idem_reset();
RESET maintenance_work_mem;
DO $$
BEGIN
	FOR i IN 0..3 LOOP
		PERFORM claim(i * 33000 + 1, i * 33000 + 33000);
		COMMIT;
		CALL test.pack();
	END LOOP;
END
$$;
SET maintenance_work_mem = '1MB';
CALL test.maintain();
TABLE tree;

DROP VIEW tree;
DROP FUNCTION claim;
DROP FUNCTION passes;
DROP EXTENSION idem_inbox;
