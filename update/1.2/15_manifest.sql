--
-- The manifest no longer counts rows; it only restates the consumers.
--
DROP INDEX IF EXISTS idem_consumer_load, idem_stream_load, idem_manifest_load;
SELECT pg_catalog.pg_extension_config_dump('idem_manifest', '');

-- Version 1.1 followed changes of idem_consumer only at the next maintenance.
-- Entries with stamp 0 came from a dump and are still to be checked.  Current
-- entries stay as they are, so that a publisher's changes keep matching them.
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	home pg_catalog.regnamespace;
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	SELECT extnamespace INTO home FROM pg_extension WHERE extname = 'idem_inbox';
	EXECUTE format($q$
		DELETE FROM %1$s.idem_manifest WHERE hops IS NOT NULL;
		DELETE FROM %1$s.idem_manifest m USING %1$s.idem_consumer c
		WHERE m.stamp <> 0 AND m.consumer_id = c.consumer_id
		  AND (m.name COLLATE "C", m.retention, m.renew) IS DISTINCT FROM (c.name, c.retention, c.renew);
		UPDATE %1$s.idem_manifest m SET kind = 'removed'
		WHERE m.stamp <> 0 AND m.name IS NOT NULL
		  AND NOT EXISTS (SELECT FROM %1$s.idem_consumer c WHERE c.consumer_id = m.consumer_id)$q$, home);
	PERFORM set_config('search_path', script_path, true);
END
$$;

-- @comment idem_manifest
-- @comment idem_consumer
-- @comment idem_register
-- @comment idem_unregister
-- @create idem_manifest_id
-- @create idem_manifest_name
-- @create idem_note_consumer()
-- @create idem_load_warning
-- @comment idem_note_load()
-- @comment idem_load_problem
-- @comment idem_accept_load
-- @replace idem_health_ring
-- @replace idem_health_triggers
-- @replace idem_health_privileges

CREATE TRIGGER idem_note_consumer AFTER UPDATE OR DELETE ON idem_consumer
	FOR EACH ROW EXECUTE FUNCTION idem_note_consumer();
CREATE TRIGGER idem_note_truncate AFTER TRUNCATE ON idem_consumer
	FOR EACH STATEMENT EXECUTE FUNCTION idem_note_consumer();
ALTER TABLE idem_consumer
	ENABLE ALWAYS TRIGGER idem_note_consumer,
	ENABLE ALWAYS TRIGGER idem_note_truncate;
