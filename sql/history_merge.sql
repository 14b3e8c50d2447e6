--
-- Merging bounds the number of filters that a claim probes
--
CREATE EXTENSION idem_inbox;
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
SELECT count(*) < 20 FROM generate_series(-2000, -1) i WHERE NOT idem_filter_denies(2, 'c', md5(i::text)::uuid);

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

-- many segments at once, as after frequent calls of idem_pack()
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

--
-- With little memory, a pass takes several steps, each with its own segment
--
SELECT idem_reset();
SET maintenance_work_mem = '1MB';
SELECT claim(1, 20000);
SELECT idem_age('1 hour');
SELECT idem_maintain();
SELECT next_step FROM idem_generation WHERE role = 'current';
SELECT count(*) BETWEEN 10000 AND 19000 FROM idem_record;
SELECT claim(1, 20000);
CALL test.maintain();
SELECT segments > 3, records, problems FROM tree;
SELECT claim(1, 30000);
SELECT idem_pack();
SELECT records, problems FROM tree;

DROP VIEW tree;
DROP FUNCTION claim;
DROP EXTENSION idem_inbox;
