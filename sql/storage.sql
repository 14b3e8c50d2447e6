--
-- Storage: one table with one unique index, and history
--
CREATE EXTENSION idem_inbox;

-- the library and the SQL objects belong together
SELECT idem_version() LIKE extversion || '.%' AS same_version
FROM pg_extension WHERE extname = 'idem_inbox';

-- the tables of older versions have the shape of idem_record
SELECT count(DISTINCT relname) AS tables, count(DISTINCT shape) AS shapes
FROM (SELECT c.relname,
			 array_agg((a.attnum, a.attname, a.atttypid, a.attnotnull,
						a.attstorage, a.atthasdef)::text ORDER BY a.attnum) AS shape
	  FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid
	  WHERE c.relname ~ '^idem_(record|generation_.|kept)$' AND a.attnum > 0
	  GROUP BY c.relname) s;
SELECT attname, format_type(atttypid, atttypmod) AS type, attnotnull
FROM pg_attribute
WHERE attrelid = 'idem_record'::regclass AND attnum > 0
ORDER BY attnum;

-- one unique index and one small partial index
SELECT indexrelid::regclass, indisunique, indisprimary,
	   pg_get_indexdef(indexrelid)
FROM pg_index
WHERE indrelid = 'idem_record'::regclass
ORDER BY indexrelid::regclass::text;

-- logical replication finds a row by its primary key
SELECT relname, relpersistence, relreplident
FROM pg_class
WHERE relname ~ '^idem_' AND relkind = 'r'
ORDER BY relname;
SELECT relname AS without_primary_key
FROM pg_class c
WHERE relname ~ '^idem_' AND relkind = 'r'
  AND NOT EXISTS (SELECT FROM pg_index
				  WHERE indrelid = c.oid AND indisprimary);

-- pg_dump keeps the rows of every table and the position of every sequence
SELECT unnest(extconfig)::regclass::text AS dumped, unnest(extcondition) = '' AS whole
FROM pg_extension WHERE extname = 'idem_inbox'
ORDER BY 1;
SELECT c.oid::regclass AS not_dumped
FROM pg_extension e
	 JOIN pg_depend d ON d.refclassid = 'pg_extension'::regclass
		AND d.refobjid = e.oid AND d.deptype = 'e'
	 JOIN pg_class c ON d.classid = 'pg_class'::regclass AND d.objid = c.oid
WHERE e.extname = 'idem_inbox' AND c.relkind IN ('r', 'S', 'p', 'm')
  AND c.oid <> ALL (e.extconfig);

-- a restore would insert again what the install script inserted
SELECT (SELECT count(*) FROM idem_consumer) AS consumers,
	   (SELECT count(*) FROM idem_ring) AS ring,
	   (SELECT count(*) FROM idem_record) AS records,
	   (SELECT count(*) FROM idem_history_segment) AS segments;

-- everything that people meet says what it is
SELECT pg_describe_object(d.classid, d.objid, 0) AS without_comment
FROM pg_extension e
	 JOIN pg_depend d ON d.refclassid = 'pg_extension'::regclass
		AND d.refobjid = e.oid AND d.deptype = 'e'
WHERE e.extname = 'idem_inbox'
  AND d.classid IN ('pg_class'::regclass, 'pg_proc'::regclass,
					'pg_operator'::regclass, 'pg_type'::regclass)
  AND coalesce(obj_description(d.objid, d.classid::regclass::text), '') = ''
  AND (pg_identify_object(d.classid, d.objid, 0)).schema <> 'idem_inbox_private'
  AND NOT (d.classid = 'pg_proc'::regclass
		   AND (d.objid::regproc::text LIKE 'idem_message_id%'
				OR d.objid::regprocedure::text = 'text(idem_message_id)'))
  AND NOT (d.classid = 'pg_type'::regclass
		   AND EXISTS (SELECT FROM pg_type t
					   WHERE t.oid = d.objid AND (t.typrelid <> 0 OR t.typelem <> 0)))
  AND NOT (d.classid = 'pg_class'::regclass
		   AND EXISTS (SELECT FROM pg_class c
					   WHERE c.oid = d.objid AND c.relkind IN ('S', 'i')))
ORDER BY 1;

--
-- A plain claim is small and does not enter the partial index
--
SELECT idem_claim('0192f0c1-0000-7000-8000-000000000001', 'inventory.reserve');
SELECT pg_column_size(g.*) AS row_bytes, pg_column_size(message_id) AS id_bytes
FROM idem_record g;
-- an empty B-tree is one page
SELECT pg_relation_size('idem_record_pkey') / current_setting('block_size')::int AS key_pages,
	   pg_relation_size('idem_record_unfinished') / current_setting('block_size')::int AS unfinished_pages;
SELECT idem_begin('m-begun', 'inventory.reserve');
SELECT pg_relation_size('idem_record_unfinished') / current_setting('block_size')::int AS unfinished_pages;
SET enable_seqscan = off;
SELECT message_id FROM idem_record WHERE completed_at IS NULL;
EXPLAIN (COSTS OFF)
SELECT message_id FROM idem_record
WHERE completed_at IS NULL AND consumer_id = 1 ORDER BY received_at;
RESET enable_seqscan;
SELECT idem_forget('0192f0c1-0000-7000-8000-000000000001', 'inventory.reserve'),
	   idem_forget('m-begun', 'inventory.reserve');

--
-- The view finds a message wherever it is; view.sql says how
--
SELECT count(*) FROM generate_series(1, 3000) i
WHERE idem_claim('m-' || i, 'inventory.reserve') = 'claimed';
SELECT idem_claim('m-4242', 'mail.confirm');
SELECT idem_pack();
SELECT count(*) FROM generate_series(3001, 6000) i
WHERE idem_claim('m-' || i, 'inventory.reserve') = 'claimed';
SELECT idem_pack();
SELECT idem_claim('m-8888', 'inventory.reserve');

SELECT message_id, consumer, state FROM idem_inbox
WHERE message_id = 'm-4242' AND consumer = 'inventory.reserve';

-- a parameter of type text, as most drivers send it
PREPARE record_of(text, text) AS
SELECT message_id, consumer, state FROM idem_inbox
WHERE message_id = $1 AND consumer = $2;
SET plan_cache_mode = force_generic_plan;
EXECUTE record_of('m-42', 'inventory.reserve');
EXECUTE record_of('m-4242', 'inventory.reserve');
EXECUTE record_of('m-8888', 'inventory.reserve');
EXECUTE record_of('m-8888', 'mail.confirm');
RESET plan_cache_mode;
DEALLOCATE record_of;

-- people search as in text
SELECT message_id FROM idem_inbox
WHERE message_id LIKE 'm-424%' AND consumer = 'mail.confirm';

-- From PostgreSQL 17 on, a lease can be infinite.  Only on a completed record does that mark a dead letter.
SELECT outcome FROM idem_begin('endless', 'mail.confirm');
UPDATE idem_record SET lease_until = 'infinity' WHERE message_id = 'endless';
SELECT idem_receive('endless', 'mail.confirm', 'body');

--
-- Lookups in the primary key
--
\pset format unaligned
\pset tuples_only on

-- A duplicate writes nothing, also after a lookup has cached the rightmost leaf.
TRUNCATE idem_record;
SELECT count(idem_claim('k-' || i, 'mail.confirm')) FROM generate_series(1000, 2000) i;
SELECT idem_claim('k-2000', 'mail.confirm'), idem_claim('k-2000', 'mail.confirm'), idem_claim('k-1000', 'mail.confirm'),
	   pg_current_xact_id_if_assigned() IS NULL AS wrote_nothing;

-- Vacuum leaves the entry of "z" behind the end of its page, and "b" gets the TID in it.
TRUNCATE idem_record;
SELECT count(idem_claim(id, 'mail.confirm')) FROM unnest('{a,z,y}'::text[]) id;
REINDEX TABLE idem_record;
DELETE FROM idem_record WHERE message_id IN ('y', 'z');
VACUUM (INDEX_CLEANUP ON) idem_record;
SELECT idem_claim('b', 'mail.confirm'), idem_claim('z', 'mail.confirm');

-- The versions of one key fill several leaves, and only the first is live.
TRUNCATE idem_record;
CREATE INDEX no_hot_updates ON idem_record (received_at);
ALTER INDEX idem_record_pkey SET (deduplicate_items = off);
SELECT idem_claim('a', 'mail.confirm'), idem_claim('z', 'mail.confirm');
BEGIN;
DO $$
BEGIN
	FOR i IN 1 .. 600 LOOP
		UPDATE idem_record SET received_at = received_at + '1 s' WHERE message_id = 'a';
	END LOOP;
END $$;
ROLLBACK;
VACUUM (INDEX_CLEANUP ON) idem_record;
SELECT idem_claim('a', 'mail.confirm'), idem_claim('a', 'mail.confirm'),
	   pg_current_xact_id_if_assigned() IS NULL AS wrote_nothing;

DROP EXTENSION idem_inbox;
