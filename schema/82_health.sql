--
-- idem_health() returns one row per check, even if the inbox is locked or too
-- damaged for some of the checks to run.
--
CREATE FUNCTION idem_health()
	RETURNS TABLE ("check" text, status text, detail text, hint text)
	LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE ROWS 10
	SET search_path = pg_catalog, pg_temp
	SET lock_timeout = '250ms'
	SET jit = off
AS $$
DECLARE
	home regnamespace := (SELECT extnamespace FROM pg_extension WHERE extname = 'idem_inbox');
	no_finding text;
BEGIN
	FOR "check", no_finding IN VALUES
		('maintenance', NULL),
		('retention', NULL),
		('indexes', 'All indexes are present and valid.'),
		('triggers', 'All triggers are enabled.'),
		('ring', 'No restore is incomplete or in conflict.'),
		('version', NULL),
		('publications', 'No publication contains only part of the inbox.'),
		('privileges', 'Only the owner and superusers may write to the tables.'),
		('casts', 'No implicit cast conflicts with the operators on idem_id.'),
		('persistence', 'All tables and sequences are logged.'),
		('retries', NULL),
		('citus', 'Citus has no nodes.')
	LOOP
		CONTINUE WHEN "check" = 'citus' AND to_regclass('pg_catalog.pg_dist_partition') IS NULL;
		-- Grants made for an older version lack these functions.
		CONTINUE WHEN "check" IN ('retries', 'citus') AND
			NOT has_function_privilege(format('%s.idem_health_%s()', home, "check"), 'EXECUTE');
		BEGIN
			EXECUTE format($q$
				SELECT CASE WHEN bool_or(status = 'error') THEN 'error'
							WHEN bool_or(status = 'warning') THEN 'warning'
							ELSE 'ok' END,
					   COALESCE(string_agg(detail, E'\n' ORDER BY status, detail), $1),
					   string_agg(hint, E'\n' ORDER BY status, detail)
				FROM %s.idem_health_%s()$q$, home, "check")
			INTO status, detail, hint USING no_finding;
		EXCEPTION
			WHEN insufficient_privilege THEN
				RAISE insufficient_privilege USING MESSAGE = SQLERRM,
					HINT = 'idem_health() requires the privileges of pg_monitor, or idem_grant(role, ''monitor'').';
			WHEN serialization_failure THEN
				RAISE;		-- the caller has to repeat its transaction
			WHEN lock_not_available OR deadlock_detected THEN
				status := 'warning';
				detail := 'The check could not run because a table is locked.';
				hint := 'SELECT pid, relation::regclass, granted FROM pg_locks WHERE mode = ''AccessExclusiveLock'';';
			WHEN OTHERS THEN
				status := 'error';
				detail := format('The check could not run: %s.', SQLERRM);
				hint := format('SELECT * FROM %s.idem_health_%s(); -- shows the full error', home, "check");
		END;
		RETURN NEXT;
	END LOOP;
END
$$;
COMMENT ON FUNCTION idem_health() IS
'core: checks whether the inbox is sound, without scanning the records: one row per check, with status ok, warning or error; hint: SQL for a superuser to review and run, NULL if ok. For members of pg_monitor, also on a hot standby';
REVOKE ALL ON FUNCTION idem_health() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION idem_health() TO pg_monitor;
