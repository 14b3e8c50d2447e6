--
-- The manifest, in which each consumer states its name, number and retention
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
'the name, id and retention of each consumer, and the retention of the inbox; shows whether a load agrees with idem_consumer. Written by the extension';
COMMENT ON COLUMN idem_manifest.kind IS
'state, or removed for a consumer that is gone but has left rows; min_retention; registered_only, if unknown consumers are refused; misdating, for a system clock that was behind; other kinds are ignored';
COMMENT ON COLUMN idem_manifest.stamp IS
'unused; older dumps have this column';
COMMENT ON COLUMN idem_manifest.row_count IS
'unused; dumps of version 1.1 have this column';
COMMENT ON COLUMN idem_manifest.hops IS
'unused; dumps of version 1.1 have this column';
COMMENT ON COLUMN idem_manifest.adopted IS
'unused; dumps of version 1.1 have this column';
SELECT pg_catalog.pg_extension_config_dump('idem_manifest', '');

CREATE INDEX idem_manifest_id ON idem_manifest (relation COLLATE "C", consumer_id);

CREATE INDEX idem_manifest_name ON idem_manifest (relation COLLATE "C", name COLLATE "C");

CREATE FUNCTION idem_note_consumer() RETURNS trigger
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_note_consumer() IS
'internal: a trigger that applies a change of idem_consumer to idem_manifest';
REVOKE ALL ON FUNCTION idem_note_consumer() FROM PUBLIC;

CREATE TRIGGER idem_note_consumer AFTER UPDATE OR DELETE ON idem_consumer
	FOR EACH ROW EXECUTE FUNCTION idem_note_consumer();
CREATE TRIGGER idem_note_truncate AFTER TRUNCATE ON idem_consumer
	FOR EACH STATEMENT EXECUTE FUNCTION idem_note_consumer();
ALTER TABLE idem_consumer
	ENABLE ALWAYS TRIGGER idem_note_consumer,
	ENABLE ALWAYS TRIGGER idem_note_truncate;

CREATE FUNCTION idem_note_load() RETURNS trigger
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_note_load() IS
'internal: a trigger that makes open sessions notice loaded rows';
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
'advanced: the first contradiction between idem_manifest and idem_consumer, for which a consumer is refused with 55000; NULL if there is none';
REVOKE ALL ON FUNCTION idem_load_problem() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_load_problem() TO pg_monitor;

CREATE FUNCTION idem_load_warning() RETURNS text
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_load_warning() IS
'internal: for idem_health(), a sign that idem_consumer was not loaded, or NULL';
REVOKE ALL ON FUNCTION idem_load_warning() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_load_warning() TO pg_monitor;

CREATE FUNCTION idem_accept_load() RETURNS bool
	AS 'MODULE_PATHNAME' LANGUAGE C VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION idem_accept_load() IS
'advanced: continues with the loaded data as it is: messages whose records are missing can be claimed again, and records belong to the consumer that has their id here. Also replaces damaged filters. False if there was nothing to accept. Errors: 42501 for roles other than the extension''s owner, 25006 when read-only';
REVOKE ALL ON FUNCTION idem_accept_load() FROM PUBLIC;
