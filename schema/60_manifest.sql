--
-- The manifest, which tells a complete restore or subscription from a partial one
--
-- No key, so that no load into this table is ever rejected.
CREATE TABLE idem_manifest (
	stamp		int8 NOT NULL,
	kind		text NOT NULL,
	relation	text NOT NULL,
	consumer_id	int4,
	name		text,
	since		timestamptz,
	retention	interval,
	renew		bool,
	row_count	int8,
	hops		int4,
	adopted		bool
) USING heap;
ALTER TABLE idem_manifest REPLICA IDENTITY FULL;
COMMENT ON TABLE idem_manifest IS
'what a copy of this inbox must contain, and what recent loads brought; written by the extension';
COMMENT ON COLUMN idem_manifest.stamp IS
'tells rows written in this database from rows that were loaded';
COMMENT ON COLUMN idem_manifest.hops IS
'for a row about a load: how many times it has been dumped since';
COMMENT ON COLUMN idem_manifest.adopted IS
'for a row about a load: whether maintenance has found the load complete';

-- A dump adds the retention setting and, as of its snapshot, the consumers, the
-- ids that only records still have, and each table's row count.  The counts
-- come last, so a restore that has them has the rest.  Rows about earlier loads
-- get one more hop.  Stored consumers stay only if a pending load brought them.
--
-- The schema may be renamed, so the condition cannot name our tables.
-- ts_stat() runs the queries; unlike query_to_xml(), it is in every build.
-- It keeps distinct words in an unbalanced tree, hence the random prefix.
-- The join matches nothing: it is a UNION that tolerates added columns.
SELECT pg_catalog.pg_extension_config_dump('idem_manifest', $condition$
stored FULL JOIN (
	SELECT 0::int8 AS stamp, added.*, substring(word, '[|](.*)') AS name
	FROM pg_extension e
		JOIN pg_class t ON t.oid = ANY (e.extconfig)
		JOIN pg_class c ON c.oid = ANY (e.extconfig) AND c.relname = 'idem_consumer'
		JOIN (VALUES
			('manifest',
			 $$SELECT kind, relation, name, since, row_count, hops + 1 AS hops, adopted
			   FROM %1$s WHERE hops IS NOT NULL$$),
			('consumer',
			 $$SELECT 'state' AS kind, %2$L AS relation, consumer_id, name,
					  created_at AS since, retention, renew FROM %1$s$$),
			('ring',
			 $$SELECT 'state' AS kind, %2$L AS relation, NULL AS name, setting AS retention
			   FROM pg_settings WHERE name = 'idem_inbox.retention' AND source <> 'default'$$),
			('consumer|generation|kept|stream',
			 $$WITH owner AS (SELECT consumer_id, count(*) FROM %1$s GROUP BY 1)
			   SELECT 'dumped' AS kind, %2$L AS relation, NULL::int4 AS consumer_id,
					  NULL AS name, sum(count) AS row_count, 0 AS hops FROM owner
			   UNION ALL
			   SELECT 'state', 'idem_consumer', consumer_id, NULL, NULL, NULL
			   FROM owner LEFT JOIN %3$s c USING (consumer_id) WHERE c.name IS NULL$$)
		) part(tables, query) ON t.relname ~ tables AND t.relkind = 'r',
		ts_stat(CASE WHEN has_table_privilege(t.oid, 'SELECT') AND has_table_privilege(c.oid, 'SELECT')
			THEN format($$SELECT array_to_tsvector(ARRAY[concat(gen_random_uuid(),
							  to_jsonb(r) - 'name', '|' || name)]) FROM (%s) r$$,
						format(query, t.oid::regclass, t.relname, c.oid::regclass)) END),
		jsonb_to_record(substring(word, '[{][^|]*')::jsonb)
			added(kind text, relation text, consumer_id int4, since timestamptz,
				  retention interval, renew bool, row_count int8, hops int4, adopted bool)
	WHERE e.extname = 'idem_inbox'
) dumped USING (stamp, kind, relation, consumer_id, name, since, retention, renew, row_count, hops, adopted)
WHERE stored.hops IS NULL AND (stored.name IS NULL OR stored.stamp = 0)
ORDER BY hops DESC, relation, consumer_id, kind, stamp, since, row_count, name, retention, renew$condition$);

-- Like those on the tables of records, these indexes store nothing and count
-- loaded rows even while triggers are disabled.  No query matches the constant.
CREATE INDEX idem_consumer_load ON idem_consumer
	USING idem_text ((''::text), consumer_id);
CREATE INDEX idem_stream_load ON idem_stream
	USING idem_text ((''::text), consumer_id);
CREATE INDEX idem_manifest_load ON idem_manifest
	USING idem_text ((''::text), consumer_id);

CREATE FUNCTION idem_note_load() RETURNS trigger
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_note_load() IS
'trigger: makes open sessions notice loaded rows, and notes the load in idem_manifest';
REVOKE ALL ON FUNCTION idem_note_load() FROM PUBLIC;

-- Claims do not fire these triggers.
DO $$
DECLARE
	suffix pg_catalog.text;
BEGIN
	FOREACH suffix IN ARRAY ARRAY['ring', 'manifest', 'consumer', 'generation_1',
								  'generation_2', 'generation_3', 'kept', 'stream']
	LOOP
		EXECUTE pg_catalog.format('
			CREATE TRIGGER idem_note_load AFTER INSERT ON idem_%1$s
				FOR EACH STATEMENT EXECUTE FUNCTION idem_note_load();
			ALTER TABLE idem_%1$s ENABLE ALWAYS TRIGGER idem_note_load', suffix);
	END LOOP;
END
$$;

CREATE FUNCTION idem_load_problem(OUT problem text, OUT hint text) RETURNS record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_load_problem() IS
'what is missing or in conflict after a restore, for which calls are refused with 55000; NULL if nothing is';
REVOKE ALL ON FUNCTION idem_load_problem() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_load_problem() TO pg_monitor;

CREATE FUNCTION idem_accept_load() RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_accept_load() IS
'continues with a partly loaded inbox as it is: messages whose records are missing can be claimed again, and records belong to the consumer that has their id here. False if there was no problem. Errors: 42501 for roles other than the extension''s owner, 25006 when read-only';
REVOKE ALL ON FUNCTION idem_accept_load() FROM PUBLIC;
