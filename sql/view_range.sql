--
-- The view idem_inbox does no work for records that a condition excludes
--
CREATE EXTENSION idem_inbox;
\pset format unaligned
\pset tuples_only on
SET TIME ZONE 'Asia/Tokyo';

-- a segment for each of four days, with a record every hour, and rows for a fifth
DO $$
BEGIN
	FOR day IN 0..4 LOOP
		CALL test.pack();
		PERFORM idem_import(day * 24 + h, 'c', timestamptz '2020-01-01' + (day * 24 + h) * interval '1 hour')
		FROM generate_series(0, 23) h;
		COMMIT;
	END LOOP;
END
$$;
-- a row outside the range still hides its packed record
SELECT idem_forget(30, 'c'), idem_import(30, 'c', '2019-01-01');
CREATE TABLE plain AS TABLE idem_inbox;

-- How many rows a condition selects, whether it selects the same from a plain
-- copy, how many the executor had to discard, and how many blocks were looked up.
CREATE FUNCTION selected(condition text, OUT rows int, OUT same bool, OUT discarded int, OUT blocks int)
LANGUAGE plpgsql AS $$
DECLARE
	before bigint := pg_stat_get_xact_numscans('idem_history_block_pkey'::regclass);
	plan jsonb;
BEGIN
	EXECUTE 'EXPLAIN (ANALYZE, FORMAT JSON) SELECT FROM idem_inbox WHERE ' || condition INTO plan;
	blocks := pg_stat_get_xact_numscans('idem_history_block_pkey'::regclass) - before;
	rows := (plan #>> '{0,Plan,Actual Rows}')::numeric;
	discarded := coalesce((plan #>> '{0,Plan,Rows Removed by Filter}')::numeric, 0);
	EXECUTE format('SELECT ARRAY(SELECT message_id FROM idem_inbox WHERE %1$s ORDER BY 1) =
						   ARRAY(SELECT message_id FROM plain WHERE %1$s ORDER BY 1)', condition) INTO same;
END
$$;
SELECT condition, s.* FROM unnest(ARRAY[
	$$true$$,
	$$consumer = 'c' AND received_at > now() - interval '1 hour'$$,
	$$received_at >= '2020-01-05'$$,
	$$received_at >= '2020-01-04 23:00'$$,
	$$received_at > '2020-01-04 22:00'$$,
	$$received_at <= '2020-01-02'$$,
	$$received_at = '2020-01-03 05:00'$$,
	$$'2020-01-04' <= received_at$$,
	$$'2020-01-01 12:00' > received_at$$,
	$$received_at BETWEEN '2020-01-02' AND '2020-01-02 23:00'$$,
	$$received_at >= '2020-01-01' AND received_at >= '2020-01-04' AND received_at <= 'infinity'$$,
	$$received_at >= date '2020-01-04'$$,
	$$received_at >= timestamp '2020-01-04'$$,
	$$received_at >= (SELECT max(received_at) FROM plain)$$,
	$$received_at >= (SELECT NULL::timestamptz)$$,
	$$received_at <> '2020-01-04'$$,
	$$received_at >= completed_at$$,
	$$received_at >= '2020-01-05' OR received_at < '2020-01-02'$$]) condition, selected(condition) s;
SELECT day, (SELECT count(*) FROM idem_inbox WHERE received_at >= make_date(2020, 1, day)) FROM generate_series(1, 6) day;

-- The range moves with the records, and version 1.2 stored none.
SELECT idem_age('24 hours');
UPDATE plain SET received_at = received_at - interval '24 hours';
SELECT * FROM selected($$received_at <= '2019-12-31 23:00'$$);
UPDATE idem_history_segment SET first_received = NULL, last_received = NULL;
SELECT * FROM selected($$received_at <= '2019-12-31 23:00'$$);

-- An array of ids is looked up, and not compared with each row again.
SELECT idem_claim(md5('1')::uuid, 'c'), idem_claim(upper(md5('2')::uuid::text), 'c');
EXPLAIN (COSTS OFF) SELECT FROM idem_inbox WHERE message_id = ANY ('{c4ca4238-a0b9-2382-0dcc-509a6f75849b}'::uuid[]);
EXPLAIN (COSTS OFF) SELECT FROM idem_inbox WHERE message_id = ANY ('{1,2}'::int8[]) AND message_id = ANY ('{2,3}');
SELECT message_id FROM idem_inbox WHERE message_id = ANY (ARRAY[md5('1'), md5('2'), NULL]::uuid[]);
SELECT message_id FROM idem_inbox WHERE message_id = ANY ('{1,2}'::int8[]) AND message_id = ANY ('{2,3}');

DROP TABLE plain;
DROP FUNCTION selected;
DROP EXTENSION idem_inbox;
