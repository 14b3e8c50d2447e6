--
-- The view idem_inbox reads like a table with a column of text: everything that
-- works on text works, and an id is found by index, whatever it is compared with
--
CREATE EXTENSION idem_inbox;

-- ids of several forms, for consumers that share them, in all four tables
INSERT INTO idem_consumer (consumer_id, name, owner)
SELECT n, name, current_user
FROM (VALUES (1, 'mail'), (2, 'stock'), (7, 'pay'), (-2147483648, 'first'), (2147483647, 'last')) c(n, name);
CREATE TABLE given AS
SELECT i, CASE WHEN i % 1000 = 0 THEN i::text WHEN i % 3 = 0 THEN 'order-' || i WHEN i % 3 = 1 THEN md5(i::text)::uuid::text
		  ELSE upper(md5(i::text)::uuid::text) END AS id
FROM generate_series(1, 8000) i;
CREATE FUNCTION fill(target regclass, remainder int) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	EXECUTE format('INSERT INTO %s (received_at, completed_at, consumer_id, message_id)
		SELECT now(), now(), consumer_id, id FROM given, idem_consumer
		WHERE (i + abs(consumer_id %% 5)) %% 5 = %s', target, remainder);
END
$$;
SELECT fill('idem_generation_1', 0), fill('idem_generation_2', 1), fill('idem_generation_3', 2), fill('idem_kept', 3);
CREATE TABLE ids AS SELECT id, CASE WHEN id ~ '^[0-9a-f]{8}-' THEN id::uuid END AS uuid, id::varchar AS varchar
FROM given WHERE i IN (3, 4, 5);
ALTER TABLE ids ADD number int;
INSERT INTO ids VALUES ('2000', NULL, '2000', 2000);
INSERT INTO ids VALUES ('unknown', '00000000-0000-0000-0000-000000000000', 'unknown'), ('', NULL, ''), (repeat('x', 1025), NULL, 'x');
CREATE INDEX ON ids (id);
VACUUM ANALYZE;
-- as for disks that do not turn: these tables are small
SET random_page_cost = 1.1;

-- How many of the four tables are searched by index, by which condition, how
-- many rows that finds, and whether it is those that are found without.
CREATE FUNCTION found(query text, OUT tables int, OUT condition text, OUT rows int, OUT same bool) LANGUAGE plpgsql AS $$
DECLARE
	line text;
	all_rows text := format('SELECT array_agg(r::text ORDER BY r::text COLLATE "C") FROM (%s) r', query);
	by_index text[];
	by_scan text[];
BEGIN
	tables := 0;
	FOR line IN EXECUTE 'EXPLAIN (COSTS OFF) ' || query LOOP
		IF line ~ 'Index Cond: .*message_id' THEN
			tables := tables + 1;
			condition := regexp_replace(line, '.*Index Cond: ', '');
		END IF;
	END LOOP;
	EXECUTE all_rows INTO by_index;
	PERFORM set_config('enable_bitmapscan', 'off', true), set_config('enable_indexscan', 'off', true);
	EXECUTE all_rows INTO by_scan;
	PERFORM set_config('enable_bitmapscan', 'on', true), set_config('enable_indexscan', 'on', true);
	rows := coalesce(cardinality(by_index), 0);
	same := by_index IS NOT DISTINCT FROM by_scan;
END
$$;
\set uuid 'a87ff679-a2f3-e71d-9181-a67b7542122c'

-- with and without a consumer: a text, a uuid, several of them
SELECT * FROM found($$SELECT * FROM idem_inbox WHERE message_id = 'order-6'$$);
SELECT * FROM found($$SELECT * FROM idem_inbox WHERE message_id = 'order-6' AND consumer = 'mail'$$);
SELECT * FROM found($$SELECT * FROM idem_inbox WHERE 'order-6'::varchar = message_id$$);
SELECT * FROM found($$SELECT * FROM idem_inbox WHERE message_id = 'a87ff679-a2f3-e71d-9181-a67b7542122c'::uuid$$);
SELECT * FROM found($$SELECT * FROM idem_inbox WHERE 'a87ff679-a2f3-e71d-9181-a67b7542122c'::uuid = message_id AND consumer = 'pay'$$);
SELECT * FROM found($$SELECT * FROM idem_inbox WHERE message_id = ANY ('{order-3,order-6,unknown,NULL}')$$);
SELECT * FROM found($$SELECT * FROM idem_inbox WHERE message_id IN ('order-3', 'order-6') AND consumer = 'mail'$$);
SELECT * FROM found($$SELECT * FROM idem_inbox WHERE message_id = ANY ('{a87ff679-a2f3-e71d-9181-a67b7542122c,00000000-0000-0000-0000-000000000000}'::uuid[])$$);
SELECT * FROM found($$SELECT * FROM idem_inbox WHERE message_id IN ('order-3', 'order-6') AND message_id = ANY ('{order-6,order-9}')$$);

SELECT * FROM found($$SELECT * FROM idem_inbox WHERE message_id = 2000$$);
SELECT * FROM found($$SELECT * FROM idem_inbox WHERE message_id = ANY ('{1000,2000}'::int8[]) AND consumer = 'last'$$);

-- joins, in either direction
SELECT * FROM found($$SELECT i.* FROM ids JOIN idem_inbox i ON message_id = id$$);
SELECT * FROM found($$SELECT i.* FROM ids JOIN idem_inbox i ON message_id = id WHERE consumer = 'stock'$$);
SELECT * FROM found($$SELECT i.* FROM ids JOIN idem_inbox i ON message_id = varchar$$);
SELECT * FROM found($$SELECT i.* FROM ids JOIN idem_inbox i ON message_id = uuid$$);
SELECT * FROM found($$SELECT i.* FROM ids JOIN idem_inbox i ON uuid = message_id WHERE consumer = 'stock'$$);
SELECT * FROM found($$SELECT ids.id, i.* FROM ids LEFT JOIN idem_inbox i ON message_id = id$$);
SELECT * FROM found($$SELECT * FROM ids WHERE NOT EXISTS (SELECT FROM idem_inbox WHERE message_id = uuid)$$);
SELECT * FROM found($$SELECT * FROM idem_inbox WHERE message_id IN (SELECT id FROM ids)$$);
SELECT * FROM found($$SELECT id, (SELECT count(*) FROM idem_inbox WHERE message_id = id) FROM ids$$);

SELECT * FROM found($$SELECT * FROM ids JOIN idem_inbox ON message_id = number$$);

-- what drivers send: parameters with a type, or with none
PREPARE untyped AS SELECT count(*) FROM idem_inbox WHERE message_id = $1;
PREPARE untyped_array AS SELECT count(*) FROM idem_inbox WHERE message_id = ANY ($1);
PREPARE uuids(uuid[]) AS SELECT count(*) FROM idem_inbox WHERE message_id = ANY ($1);
SELECT name, parameter_types FROM pg_prepared_statements ORDER BY name;
SET plan_cache_mode = force_generic_plan;
EXECUTE untyped('order-6');
EXECUTE untyped(NULL);
EXECUTE untyped_array('{order-3,order-6}');
EXECUTE uuids(ARRAY[:'uuid'::uuid, NULL]);
RESET plan_cache_mode;
DEALLOCATE ALL;

-- an id is its bytes; what is none finds nothing
SELECT * FROM found($$SELECT * FROM idem_inbox WHERE message_id = upper('a87ff679-a2f3-e71d-9181-a67b7542122c')$$);
SELECT * FROM found($$SELECT * FROM idem_inbox WHERE message_id = ''$$);
SELECT tables, rows, same FROM found($$SELECT * FROM idem_inbox WHERE message_id = repeat('x', 1025)$$);

-- what people do with text
SELECT DISTINCT message_id FROM idem_inbox WHERE message_id LIKE 'order-42%' ORDER BY message_id DESC LIMIT 3;
SELECT message_id, count(*), upper(message_id) AS upper, length(message_id), message_id || '!' AS joined,
	   coalesce(message_id, 'none'), split_part(message_id, '-', 2) AS part
FROM idem_inbox WHERE message_id ~ '^order-3?$|^order-6$' GROUP BY message_id ORDER BY message_id;
SELECT string_agg(message_id, ', ' ORDER BY message_id) FROM idem_inbox WHERE consumer = 'mail' AND message_id LIKE 'order-700_';
SELECT message_id FROM idem_inbox WHERE message_id = 'order-3' UNION SELECT 'text' ORDER BY 1;
SELECT idem_forget(message_id, consumer) FROM idem_inbox WHERE message_id = 'order-6' AND consumer = 'mail';

-- the type that a driver is told, and of an array of ids
SELECT message_id, upper(message_id), array_agg(message_id) OVER (), array_agg(message_id::text) OVER ()
FROM idem_inbox \gdesc
SELECT * FROM idem_claim_many((SELECT array_agg(DISTINCT message_id) FROM idem_inbox WHERE message_id ~ '^order-[36]$'), 'pay');

-- the other views and tables that people read
SELECT table_name, data_type FROM information_schema.columns
WHERE column_name = 'message_id' AND table_name ~ '^idem_' ORDER BY 1;

-- a table alone, and consumers at both ends
SELECT * FROM found($$SELECT consumer_id FROM idem_generation_1 WHERE message_id::text = 'order-3'$$);
SELECT * FROM found($$SELECT consumer_id FROM idem_generation_1 WHERE message_id::text = 'order-3' AND consumer_id = 2147483647$$);
SELECT * FROM found($$SELECT consumer_id FROM idem_generation_1 WHERE message_id::text = 'order-12' AND consumer_id IN (-2147483648, 7)$$);

-- the index holds nothing; without it all rows are read
SELECT pg_relation_size('idem_generation_1_text');
DROP INDEX idem_generation_1_text;
SELECT * FROM found($$SELECT * FROM idem_inbox WHERE message_id = 'order-6'$$);
SELECT idem_claim('new', 'mail'), idem_claim('new', 'mail');
SELECT * FROM found($$SELECT * FROM idem_inbox WHERE message_id = 'new'$$);

-- nobody else's table has records
CREATE INDEX ON ids USING idem_text (id);
CREATE TABLE copy (LIKE idem_generation_1 INCLUDING ALL);
INSERT INTO copy SELECT * FROM idem_generation_1 WHERE message_id = 'new';
SELECT message_id FROM copy WHERE message_id::text = 'new';

DROP TABLE given, ids, copy;
DROP FUNCTION fill, found;
DROP EXTENSION idem_inbox;
