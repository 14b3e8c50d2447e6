-- @create idem_separate_decisions()
CREATE TRIGGER idem_separate_decisions BEFORE INSERT ON idem_resolution
	FOR EACH ROW EXECUTE FUNCTION idem_separate_decisions();
ALTER TABLE idem_resolution ENABLE ALWAYS TRIGGER idem_separate_decisions;

-- Rows that share a key are inserted again, so that the trigger separates them.
-- The temporary index keeps its lookups from scanning the table.
CREATE INDEX idem_resolution_time ON idem_resolution (resolved_at);
DO $$
DECLARE
	script_path pg_catalog.text := pg_catalog.current_setting('search_path');
	decisions pg_catalog.regclass := 'idem_resolution';
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	EXECUTE format($q$
		WITH copy AS (
			DELETE FROM %1$s WHERE ctid = ANY (ARRAY(
				SELECT unnest((array_agg(ctid ORDER BY ctid))[2:]) FROM %1$s
				GROUP BY resolved_at, consumer, message_id HAVING count(*) > 1))
			RETURNING *)
		INSERT INTO %1$s TABLE copy$q$, decisions);
	PERFORM set_config('search_path', script_path, true);
END
$$;
DROP INDEX idem_resolution_time;
ALTER TABLE idem_resolution
	ADD CONSTRAINT idem_resolution_pkey PRIMARY KEY (resolved_at, consumer, message_id);
