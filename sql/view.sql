--
-- The view idem_inbox reads like a table with a column of text: everything that
-- works on text works, and an id is looked up, whatever it is compared with
--
CREATE EXTENSION idem_inbox;

-- ids of several forms, for consumers that share them, packed, as rows and in an old table
INSERT INTO idem_consumer (consumer_id, name, owner)
SELECT n, name, current_user
FROM (VALUES (1, 'mail'), (2, 'stock'), (7, 'pay'), (-2147483648, 'first'), (2147483647, 'last')) c(n, name);
CREATE TABLE given AS
SELECT i, CASE WHEN i % 1000 = 0 THEN i::text WHEN i % 3 = 0 THEN 'order-' || i WHEN i % 3 = 1 THEN md5(i::text)::uuid::text
		  ELSE upper(md5(i::text)::uuid::text) END AS id
FROM generate_series(1, 2000) i;
CREATE FUNCTION fill(target regclass, remainder int) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	EXECUTE format('INSERT INTO %s (received_at, completed_at, consumer_id, message_id)
		SELECT now(), now(), consumer_id, id FROM given, idem_consumer
		WHERE (i + abs(consumer_id %% 5)) %% 5 = %s', target, remainder);
END
$$;
SELECT fill('idem_record', 0);
SELECT idem_pack();
SELECT fill('idem_record', 1);
SELECT idem_pack();
SELECT fill('idem_record', 2), fill('idem_kept', 3);
-- rows that take the place of packed records
SELECT count(*) FILTER (WHERE idem_forget(id, 'stock')) FROM given WHERE i % 50 IN (8, 9, 10);
SELECT count(*) FILTER (WHERE idem_forget(id, 'mail') AND idem_claim(id, 'mail') = 'claimed') FROM given WHERE i % 50 IN (5, 6);
SELECT count(*), count(DISTINCT (consumer, message_id)) AS different FROM idem_inbox;
CREATE TABLE ids AS SELECT id, CASE WHEN id ~ '^[0-9a-f]{8}-' THEN id::uuid END AS uuid, id::varchar AS varchar
FROM given WHERE i IN (3, 4, 5);
ALTER TABLE ids ADD number int;
INSERT INTO ids VALUES ('2000', NULL, '2000', 2000);
INSERT INTO ids VALUES ('unknown', '00000000-0000-0000-0000-000000000000', 'unknown'), ('', NULL, ''), (repeat('x', 1025), NULL, 'x');
CREATE INDEX ON ids (id);
VACUUM ANALYZE;
CREATE TABLE plain AS TABLE idem_inbox;
CREATE INDEX ON plain (message_id);

-- Whether a query looks its ids up, how many rows it returns, and whether it
-- returns the same from a plain copy of the view.
CREATE FUNCTION found(query text, OUT looked_up bool, OUT rows int, OUT same bool) LANGUAGE plpgsql AS $$
DECLARE
	all_rows text := format('SELECT array_agg(r::text ORDER BY r::text COLLATE "C") FROM (%s) r', query);
	plan jsonb;
	from_view text[];
	from_copy text[];
BEGIN
	EXECUTE 'EXPLAIN (ANALYZE, FORMAT JSON) ' || query INTO plan;
	SELECT bool_and((scan->'Actual Rows')::numeric + coalesce((scan->'Rows Removed by Filter')::numeric, 0) < 20)
	INTO looked_up FROM jsonb_path_query(plan, 'strict $.** ? (@."Node Type" == "Foreign Scan")', silent => true) scan;
	EXECUTE all_rows INTO from_view;
	EXECUTE replace(all_rows, 'idem_inbox', 'plain') INTO from_copy;
	rows := coalesce(cardinality(from_view), 0);
	same := from_view IS NOT DISTINCT FROM from_copy;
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

-- alternatives, which is also what IN makes of numbers, uuids and rows
SELECT * FROM found($$SELECT * FROM idem_inbox WHERE message_id IN (1000, 2000, 2000)$$);
SELECT * FROM found($$SELECT * FROM idem_inbox WHERE message_id = 'order-6' OR message_id = 'a87ff679-a2f3-e71d-9181-a67b7542122c'::uuid$$);
SELECT * FROM found($$SELECT * FROM idem_inbox WHERE (message_id, consumer) IN (('order-6', 'mail'), ('order-3', 'stock'))$$);
SELECT rows, same FROM found($$SELECT i.* FROM ids JOIN idem_inbox i ON message_id = id OR message_id = number$$);
SELECT rows, same FROM found($$SELECT * FROM idem_inbox WHERE message_id = ANY ('{order-3,order-6}') OR message_id = 2000$$);
SELECT * FROM found($$SELECT * FROM idem_inbox WHERE message_id = 'order-6' AND (consumer = 'mail' OR consumer = 'pay')$$);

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
SELECT * FROM found($$SELECT * FROM idem_inbox WHERE message_id = repeat('x', 1025)$$);

-- conditions that no lookup can serve
SELECT * FROM found($$SELECT * FROM idem_inbox WHERE message_id = 'order-3' OR consumer = 'pay'$$);
SELECT * FROM found($$SELECT * FROM idem_inbox WHERE message_id <> ALL ('{order-3}') AND consumer = 'first'$$);
SELECT * FROM found($$SELECT * FROM idem_inbox WHERE message_id = consumer$$);
SELECT rows, same FROM found($$SELECT * FROM idem_inbox WHERE consumer = 'unknown'$$);

-- a forgotten record, an id given twice, and rescans that change the consumer or stop early
SELECT * FROM found($$SELECT * FROM idem_inbox WHERE message_id IN ('order-9', 'order-6', 'order-9')$$);
SELECT * FROM found($$SELECT name, (SELECT count(*) FROM idem_inbox WHERE consumer = name) FROM idem_consumer$$);
SELECT * FROM found($$SELECT name FROM idem_consumer, LATERAL (SELECT FROM idem_inbox WHERE consumer = name LIMIT 900) i$$);
SELECT * FROM found($$SELECT * FROM idem_inbox a JOIN idem_inbox b USING (message_id) WHERE a.message_id = 'order-3'$$);
SELECT * FROM found($$SELECT id, consumer FROM ids, LATERAL (SELECT consumer FROM idem_inbox WHERE message_id = ANY (ARRAY[id, 'order-9']) OFFSET 0) i$$);

-- a cursor keeps its snapshot while its own session packs, and can go back
BEGIN;
DECLARE records SCROLL CURSOR FOR SELECT FROM idem_inbox;
MOVE 10 IN records;
SELECT idem_pack(), idem_forget('order-9', 'pay'), idem_claim('new', 'pay');
MOVE ALL IN records;
SELECT count(*) = 10 + :ROW_COUNT AS each_once FROM plain;
MOVE BACKWARD ALL IN records;
SELECT count(*) = :ROW_COUNT AS each_once FROM plain;
ROLLBACK;

-- what people do with text
SELECT DISTINCT message_id FROM idem_inbox WHERE message_id LIKE 'order-42%' ORDER BY message_id DESC LIMIT 3;
SELECT message_id, count(*), upper(message_id) AS upper, length(message_id), message_id || '!' AS joined,
	   coalesce(message_id, 'none'), split_part(message_id, '-', 2) AS part
FROM idem_inbox WHERE message_id ~ '^order-3?$|^order-6$' GROUP BY message_id ORDER BY message_id;
SELECT string_agg(message_id, ', ' ORDER BY message_id) FROM idem_inbox WHERE consumer = 'mail' AND message_id LIKE 'order-70_';
SELECT message_id FROM idem_inbox WHERE message_id = 'order-3' UNION SELECT 'text' ORDER BY 1;
SELECT idem_forget(message_id, consumer) FROM idem_inbox WHERE message_id = 'order-6' AND consumer = 'mail';

-- the type that a driver is told, and of an array of ids
SELECT message_id, upper(message_id), array_agg(message_id) OVER (), array_agg(message_id::text) OVER ()
FROM idem_inbox \gdesc
SELECT * FROM idem_claim_many((SELECT array_agg(DISTINCT message_id) FROM idem_inbox WHERE message_id ~ '^order-[36]$'), 'pay');

-- the other views and tables that people read
SELECT table_name, data_type FROM information_schema.columns
WHERE column_name = 'message_id' AND table_name ~ '^idem_' ORDER BY 1;

DROP TABLE given, ids, plain;
DROP FUNCTION fill, found;
DROP EXTENSION idem_inbox;
