--
-- Packed results are compressed, and come back as they were
--
CREATE EXTENSION idem_inbox;
\pset format unaligned
\pset tuples_only on
SET idem_inbox.max_result = '1MB';

CREATE FUNCTION items(i int, n int) RETURNS jsonb LANGUAGE sql RETURN (
	SELECT jsonb_agg(jsonb_build_object('sku', 'SKU-' || (i * 37 + g * 911) % 100000, 'quantity', (i + g) % 5 + 1,
										'price', (i::bigint * g * 7919) % 9973, 'currency', 'EUR', 'state', 'reserved'))
	FROM generate_series(1, n) g);
CREATE FUNCTION noise(i int, n int) RETURNS jsonb LANGUAGE sql RETURN (
	SELECT to_jsonb(string_agg(encode(sha256((i || '-' || g)::bytea), 'base64'), '')) FROM generate_series(1, n) g);
CREATE TABLE plain (id uuid PRIMARY KEY, result jsonb);
CREATE VIEW wrong AS
	SELECT (SELECT count(*) FROM plain p FULL JOIN (SELECT * FROM idem_inbox OFFSET 0) i ON i.message_id::text = p.id::text
			WHERE p.id IS NULL OR i.message_id IS NULL OR i.result IS DISTINCT FROM p.result) AS scanned,
		   (SELECT count(*) FROM plain p, idem_status(id, 'c') s
			WHERE s.completed_at IS NULL OR s.result IS DISTINCT FROM p.result) AS looked_up,
		   (SELECT count(*) FROM idem_check()) AS problems;

-- Packs results, and compares the size of their blocks with that of a table.
CREATE PROCEDURE try(count int, result text, limit_ratio float8, OUT small_enough bool, OUT compressed bool)
LANGUAGE plpgsql AS $$
BEGIN
	TRUNCATE plain, idem_history_block, idem_history_filter, idem_history_segment;
	EXECUTE format('INSERT INTO plain SELECT md5(i::text)::uuid, %s FROM generate_series(1, %s) i', result, count);
	PERFORM idem_claim(id, 'c'), idem_complete(id, 'c', p.result) FROM plain p;
	COMMIT;
	PERFORM idem_pack();
	small_enough := pg_table_size('idem_history_block') <= limit_ratio * pg_table_size('plain');
	-- Compression would replace the repetitions of a key.  Most results count, not all, since a
	-- block's short last run may happen to be mostly results.
	compressed := (SELECT sum(regexp_count(encode(data, 'escape'), '"currency": "EUR"')) FROM idem_history_block) <
				  (SELECT sum(regexp_count(p.result::text, '"currency": "EUR"')) FROM plain p) / 2;
END
$$;

-- small and similar; large enough for a row to compress them; incompressible
CALL try(3000, 'items(i, 3)', 0.5, NULL, NULL);
TABLE wrong;
CALL try(500, 'items(i, 50)', 1, NULL, NULL);
TABLE wrong;
CALL try(200, 'noise(i, 100)', 1.25, NULL, NULL);
TABLE wrong;

-- all kinds in one segment, with records that have none
CALL try(1000, $$CASE WHEN i % 333 = 0 THEN items(i, 2000) WHEN i % 50 = 0 THEN noise(i, i / 4)
					  WHEN i % 2 = 0 THEN items(i, i % 17) END$$, 1, NULL, NULL);
TABLE wrong;

-- their blocks are rewritten without some records, and then as survivors
WITH gone AS (DELETE FROM plain WHERE id::text LIKE '_0%' RETURNING id)
SELECT bool_and(idem_forget(id, 'c')) FROM gone;
SELECT idem_pack();
TABLE wrong;
SELECT idem_register('c', retention => '1 year');
DELETE FROM idem_history_filter;
SELECT idem_accept_load();
TABLE wrong;

-- A few results do not make the lookups of all other records expand a run.
CALL try(3000, 'CASE WHEN i % 100 = 0 THEN items(i, 3) END', 1, NULL, NULL);

-- Neither forgetting records nor skipping them in a scan needs memory for each result.
CALL try(500, 'items(i, 50)', 1, NULL, NULL);
SELECT idem_claim('last', 'c');
SELECT idem_pack();
SELECT sum(total_bytes) AS before FROM pg_backend_memory_contexts \gset
CREATE FUNCTION note_memory() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	PERFORM set_config('test.bytes', sum(total_bytes)::text, false) FROM pg_backend_memory_contexts;
	RETURN NEW;
END
$$;
SELECT max(id::text) AS last_id FROM plain \gset
CREATE TRIGGER note_memory BEFORE INSERT ON idem_record
	FOR EACH ROW WHEN (NEW.message_id = :'last_id') EXECUTE FUNCTION note_memory();
SELECT array_agg(id) AS ids FROM plain \gset
CALL idem_forget_many('c', message_ids => :'ids'::uuid[]);
SELECT current_setting('test.bytes')::bigint - :before < 4 * 1024 * 1024;
DROP TRIGGER note_memory ON idem_record;
BEGIN;
DECLARE records CURSOR FOR SELECT message_id FROM idem_inbox;
FETCH records;
SELECT sum(total_bytes) - :before < 4 * 1024 * 1024 FROM pg_backend_memory_contexts;
COMMIT;

DROP VIEW wrong;
DROP TABLE plain;
DROP PROCEDURE try;
DROP FUNCTION items, noise, note_memory;
DROP EXTENSION idem_inbox;
