--
-- What an inbox needs to know after a restore or a replication cutover
--
ALTER TABLE idem_ring
	ADD COLUMN retention interval,
	ADD COLUMN paused text,
	ADD COLUMN reader_round int4,
	ADD COLUMN readers int8[];
COMMENT ON COLUMN idem_ring.retention IS
'the retention at the last maintenance step; only an explicit idem_inbox.retention shortens it';
COMMENT ON COLUMN idem_ring.paused IS
'what the last maintenance step found wrong with a load; see idem_load_problem()';
COMMENT ON COLUMN idem_ring.reader_round IS
'how many times readers has been filled since snapshot_horizon was stored';
COMMENT ON COLUMN idem_ring.readers IS
'the transactions whose snapshots keep the sealed generation from being emptied';

-- No key, so that no load into this table is ever rejected.
CREATE TABLE idem_manifest (
	stamp		int8 NOT NULL,
	relation	text COLLATE "C" NOT NULL,
	consumer_id	int4 NOT NULL,
	name		text COLLATE "C",
	since		timestamptz,
	retention	interval,
	stream_position int8
) USING heap;
ALTER TABLE idem_manifest REPLICA IDENTITY FULL;

-- A dump chooses its own witnesses: the last record of each table and the
-- stream that moved last.  Those of a load not yet adopted (stamp 0) stay.
-- The schema may be renamed, so the condition cannot name our tables.
-- ts_stat() runs the queries; unlike query_to_xml(), it is in every build.
SELECT pg_catalog.pg_extension_config_dump('idem_manifest', $condition$
WHERE stamp = 0 OR relation IN ('idem_consumer', 'idem_manifest', 'idem_ring')
UNION ALL
SELECT 0, c.relname::text, witness[1]::int4, witness[3], NULL, NULL, witness[2]::int8
FROM pg_extension e
	JOIN pg_class c ON c.oid = ANY (e.extconfig),
	ts_stat(format(CASE
		WHEN NOT has_table_privilege(c.oid, 'SELECT') THEN NULL
		WHEN c.relname = 'idem_stream' THEN
			$$SELECT array_to_tsvector(ARRAY[concat_ws(' ', consumer_id, stream_position, stream)])
			FROM (SELECT * FROM %s ORDER BY updated_at DESC LIMIT 1) s$$
		WHEN c.relname ~ '^idem_(generation_[123]|kept)$' THEN
			$$SELECT array_to_tsvector(ARRAY[concat_ws(' ', consumer_id, 0, message_id)])
			FROM (SELECT consumer_id, message_id FROM %s
				  WHERE completed_at IS DISTINCT FROM '-infinity' ORDER BY ctid DESC LIMIT 1) r$$
		END, c.oid::regclass)) s,
	regexp_match(s.word, '^([^ ]+) ([^ ]+) (.*)$') witness
WHERE e.extname = 'idem_inbox'$condition$);
COMMENT ON TABLE idem_manifest IS
'what a copy of this inbox must contain: the retention, the consumers, and one key from each table of records or positions; written by the extension';
COMMENT ON COLUMN idem_manifest.stamp IS
'tells rows written in this database from rows that were loaded';

-- Records that outlived the last consumer must not look like a partial load.
INSERT INTO idem_manifest (stamp, relation, consumer_id)
	SELECT 0, 'idem_consumer', r.consumer_id
	FROM (SELECT consumer_id FROM idem_generation_1
		  UNION ALL SELECT consumer_id FROM idem_generation_2
		  UNION ALL SELECT consumer_id FROM idem_generation_3
		  UNION ALL SELECT consumer_id FROM idem_kept) r
	WHERE NOT EXISTS (SELECT FROM idem_consumer)
	LIMIT 1;

CREATE FUNCTION idem_note_load() RETURNS trigger
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_note_load() IS
'trigger: makes open sessions notice loaded rows, and notes a COPY in idem_manifest';

-- Claims do not fire these triggers.
CREATE TRIGGER idem_note_load AFTER INSERT ON idem_ring
	FOR EACH STATEMENT EXECUTE FUNCTION idem_note_load();
ALTER TABLE idem_ring ENABLE ALWAYS TRIGGER idem_note_load;
CREATE TRIGGER idem_note_load AFTER INSERT ON idem_manifest
	FOR EACH STATEMENT EXECUTE FUNCTION idem_note_load();
ALTER TABLE idem_manifest ENABLE ALWAYS TRIGGER idem_note_load;
CREATE TRIGGER idem_note_load AFTER INSERT ON idem_consumer
	FOR EACH STATEMENT EXECUTE FUNCTION idem_note_load();
ALTER TABLE idem_consumer ENABLE ALWAYS TRIGGER idem_note_load;
CREATE TRIGGER idem_note_load AFTER INSERT ON idem_generation_1
	FOR EACH STATEMENT EXECUTE FUNCTION idem_note_load();
ALTER TABLE idem_generation_1 ENABLE ALWAYS TRIGGER idem_note_load;
CREATE TRIGGER idem_note_load AFTER INSERT ON idem_generation_2
	FOR EACH STATEMENT EXECUTE FUNCTION idem_note_load();
ALTER TABLE idem_generation_2 ENABLE ALWAYS TRIGGER idem_note_load;
CREATE TRIGGER idem_note_load AFTER INSERT ON idem_generation_3
	FOR EACH STATEMENT EXECUTE FUNCTION idem_note_load();
ALTER TABLE idem_generation_3 ENABLE ALWAYS TRIGGER idem_note_load;
CREATE TRIGGER idem_note_load AFTER INSERT ON idem_kept
	FOR EACH STATEMENT EXECUTE FUNCTION idem_note_load();
ALTER TABLE idem_kept ENABLE ALWAYS TRIGGER idem_note_load;
CREATE TRIGGER idem_note_load AFTER INSERT ON idem_stream
	FOR EACH STATEMENT EXECUTE FUNCTION idem_note_load();
ALTER TABLE idem_stream ENABLE ALWAYS TRIGGER idem_note_load;

CREATE FUNCTION idem_load_problem(OUT problem text, OUT hint text) RETURNS record
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_load_problem() IS
'what is missing or in conflict after a restore, for which calls are refused with 55000; NULL if nothing is';

CREATE FUNCTION idem_accept_load() RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_accept_load() IS
'continues with a partly loaded inbox as it is: messages whose records are missing can be claimed again, and records belong to the consumer that has their id here. False if there was no problem. Errors: 42501 for roles other than the extension''s owner, 25006 when read-only';

REVOKE ALL ON FUNCTION idem_note_load(), idem_load_problem(), idem_accept_load() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_load_problem() TO pg_monitor;

